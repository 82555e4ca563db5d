package plugins

import (
	"errors"
	"io/fs"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// isolate gives a child its own process group. The kernel kills the child when the
// thread that started it ends.
func isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// awaitEnd waits until the process has ended, and returns the function that reaps it. Until then the
// PID stays reserved, so killing the process's group cannot hit another process.
func awaitEnd(cmd *exec.Cmd) (reap func()) {
	for {
		err := unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return func() { _ = cmd.Wait() } // the error says no more than ProcessState
		}
	}
}

// descriptorsDir lists the open file descriptors of this process.
const descriptorsDir = "/proc/self/fd"

// isPrivileged reports whether processes that execute a file get more rights than their parent.
func isPrivileged(path string, mode fs.FileMode) bool {
	_, err := unix.Getxattr(path, "security.capability", nil)
	return err == nil || mode&(fs.ModeSetuid|fs.ModeSetgid) != 0
}
