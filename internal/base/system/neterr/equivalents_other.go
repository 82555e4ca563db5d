//go:build !windows

package neterr

import "syscall"

// equivalents is empty, because this system returns the POSIX errors themselves.
var equivalents map[syscall.Errno][]syscall.Errno
