//go:build unix

package subprocess

import (
	"os/exec"
	"syscall"
)

// ownProcessGroup makes a timeout kill the command and all its child processes.
func ownProcessGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
