// Package neterr recognizes the errors of sockets on every system. On Windows, syscall.ECONNREFUSED and
// its like are numbers that Go has made up, and Winsock never returns them.
package neterr

import (
	"errors"
	"slices"
	"strings"
	"syscall"
)

// Is reports whether err is one of the given POSIX errors, or this system's equivalent of one.
func Is(err error, posix ...syscall.Errno) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	return ok && slices.ContainsFunc(posix, func(p syscall.Errno) bool {
		return errno == p || slices.Contains(equivalents[p], errno)
	})
}

// Mentions is Is for an error that has kept only the text of its cause.
func Mentions(err error, posix syscall.Errno) bool {
	mentioned := func(e syscall.Errno) bool { return strings.Contains(err.Error(), e.Error()) }
	return mentioned(posix) || slices.ContainsFunc(equivalents[posix], mentioned)
}
