package tether

import (
	"errors"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// saveTerminal returns a function that puts the terminal back as it is now. It returns nil unless this process
// is in the foreground: the modes would be those of another job. The function is for after the command's end.
func saveTerminal() (restore func()) {
	tty, err := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) // open until the program ends
	if err != nil {
		return nil
	}
	job := syscall.Getpgrp()
	modes, err := unix.IoctlGetTermios(tty, unix.TCGETS)
	if err != nil || foregroundOf(tty) != job {
		return nil
	}
	return func() {
		reap(0)                        // a process group lasts until its processes are reaped
		signal.Ignore(syscall.SIGTTOU) // or the kernel stops a job that sets the terminal from the background
		switch owner := foregroundOf(tty); {
		case owner > 1 && errors.Is(syscall.Kill(-owner, 0), syscall.ESRCH): // a shell took it, and was killed
			_ = unix.IoctlSetPointerInt(tty, unix.TIOCSPGRP, job)
		case foregroundOf(0) != job || foregroundOf(1) != job: // the modes may be another job's, or a pager's
			return
		}
		_ = unix.IoctlSetTermios(tty, unix.TCSETS, modes)
	}
}

// foregroundOf returns the process group that has the terminal, or 0 if fd is not this process's terminal.
func foregroundOf(fd int) int {
	group, _ := unix.IoctlGetUint32(fd, unix.TIOCGPGRP)
	return int(group)
}
