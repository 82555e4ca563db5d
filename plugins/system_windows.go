package plugins

import (
	"io/fs"
	"os"
	"os/exec"
	"os/user"

	"golang.org/x/sys/windows"
)

// Windows has no process groups, so killGroup kills only one process. There is no signal
// for a parent's end either: a plugin ends because the pipe on its standard input closes.

func isolate(*exec.Cmd) {}

// awaitEnd waits until the process has ended, and releases its handle. killGroup uses that handle
// instead of the PID, so it cannot hit another process.
func awaitEnd(cmd *exec.Cmd) (reap func()) {
	_ = cmd.Wait() // the error says no more than ProcessState
	return func() {}
}

func closeOnExec() {}

func isPrivileged(string, fs.FileMode) bool { return true }

func killGroup(p *os.Process) { _ = p.Kill() }

func askForStacks(int) {}

// runAs does nothing: accountOf rejects other users on Windows.
func runAs(*exec.Cmd, *user.User) error { return nil }

func mayEnter(*user.User, fs.FileInfo) bool { return true }

// errLocked is the error of lockFile if another process holds the lock.
const errLocked = windows.ERROR_LOCK_VIOLATION

// lockFile locks f without waiting. The lock ends when f is closed or the process ends.
func lockFile(f *os.File) error {
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	return windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, &windows.Overlapped{})
}

func ownedBy(fs.FileInfo, *user.User) bool { return true }

func ownedByUs(fs.FileInfo) bool { return true }
