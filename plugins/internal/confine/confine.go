// Package confine starts a process that can reach only the files that it is given, and no socket of another process. It needs
// Linux with Landlock, and no privileges. It limits neither memory nor processor time.
//
// Landlock guards files and other processes' memory. A seccomp filter guards what Landlock leaves out, or covers only on recent
// kernels: sockets, and changes of a file's mode and owner. Signals are guarded only from Landlock's ABI 6 (Linux 6.12).
//
// Read start_linux.go first. paths.go decides what is readable, filter_linux.go has the filter, and package trampoline applies
// both in the new process.
package confine

import "errors"

// ErrUnsupported says that this system cannot confine processes. Any other error may be temporary.
var ErrUnsupported = errors.New("this system cannot confine processes")

// A Policy lists what a process can reach besides the system's programs, libraries and time zones. A directory includes all that
// is below it, and keeps its rights when it is renamed.
type Policy struct {
	// Read has files and directories to read and execute. Those that do not exist are ignored.
	Read []string
	// Write has directories, which must exist.
	Write []string
	// Hide has files and directories that stay out of reach although they are in Read, in the system's paths, or below one of
	// those. A path of Read that is below a hidden directory is readable. A hidden file also hides its directory, unless Read has
	// that very directory: secrets have backups and successors beside them.
	Hide []string
}
