//go:build unix

package storage

import (
	"os"
	"syscall"
)

// errsFull are the errors of a full disk.
var errsFull = []error{syscall.ENOSPC, syscall.EDQUOT}

func openFile(name string, flag int) (*os.File, error) { return os.OpenFile(name, flag, 0o600) }
