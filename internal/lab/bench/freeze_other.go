//go:build !unix

package bench

import (
	"errors"
	"os"
)

var errNoUnix = errors.New("this scenario needs a Unix system")

func freeze(*os.Process) error { return errNoUnix }

func thaw(*os.Process) error { return errNoUnix }
