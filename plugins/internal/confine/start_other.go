//go:build !linux || !(amd64 || arm64)

package confine

import (
	"fmt"
	"os/exec"
)

// Check returns ErrUnsupported.
func Check() error { return fmt.Errorf("%w: that needs Linux on amd64 or arm64", ErrUnsupported) }

// Start returns ErrUnsupported.
func Start(*exec.Cmd, Policy, func(*exec.Cmd) error) error { return Check() }
