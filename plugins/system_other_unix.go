//go:build unix && !linux

package plugins

import (
	"io/fs"
	"os/exec"
	"syscall"
)

// isolate gives a child its own process group. On Linux, the kernel also kills the child when the
// parent process ends. Other systems do not do this. There the child ends by itself, because its
// standard input closes.
func isolate(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

// awaitEnd waits until the process has ended. It also reaps it, because waitid on macOS returns for a
// process that is only stopped. The PID is not reused while the group has members. If it has none,
// the PIDs would have to wrap around before the caller's next system call.
func awaitEnd(cmd *exec.Cmd) (reap func()) {
	_ = cmd.Wait() // the error says no more than ProcessState
	return func() {}
}

// descriptorsDir lists the open file descriptors of this process.
const descriptorsDir = "/dev/fd"

// isPrivileged always returns true, so that linkSelf makes no link: its links work only on Linux.
func isPrivileged(string, fs.FileMode) bool { return true }
