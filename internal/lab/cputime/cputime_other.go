//go:build !unix

package cputime

import (
	"errors"
	"time"
)

// Used is not supported on this system.
func Used() (time.Duration, error) { return 0, errors.ErrUnsupported }
