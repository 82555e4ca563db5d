package agent

import "golang.org/x/sys/unix"

// keepPrivate keeps other processes of the same user from reading this one's environment, memory and
// open files, through /proc or as a debugger. The process then leaves no core dump either.
//
// Package plugins cannot do this for every host: 'plugin verify' could then not give a plugin a user
// namespace.
func keepPrivate() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }
