//go:build linux || darwin

package cli

import (
	"io"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// readKeys makes a terminal deliver each key at once, and without an echo. Unlike in raw mode, Ctrl-C and the
// output work as before. It returns nil unless this process is in the foreground of a terminal.
func readKeys(in io.Reader) (restore func()) {
	f, ok := in.(*os.File)
	if !ok {
		return nil
	}
	fd := int(f.Fd())
	before, err := unix.IoctlGetTermios(fd, getTermios)
	if group, notOurs := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil || notOurs != nil || group != unix.Getpgrp() {
		return nil
	}
	signal.Ignore(unix.SIGTTIN, unix.SIGTTOU) // or the shell's "bg" would stop this process again
	keys := *before
	keys.Lflag &^= unix.ICANON | unix.ECHO
	keys.Cc[unix.VMIN], keys.Cc[unix.VTIME] = 1, 0
	if unix.IoctlSetTermios(fd, setTermios, &keys) != nil {
		return nil
	}
	return func() { _ = unix.IoctlSetTermios(fd, setTermios, before) } // the terminal may be gone
}
