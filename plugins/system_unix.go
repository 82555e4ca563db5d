//go:build unix

package plugins

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

func killGroup(leader *os.Process) { _ = syscall.Kill(-leader.Pid, syscall.SIGKILL) }

// askForStacks sends SIGQUIT. A Go program then prints the stacks of all goroutines and
// exits.
func askForStacks(pid int) { _ = syscall.Kill(pid, syscall.SIGQUIT) }

// closeOnExec marks all descriptors except the standard ones as close-on-exec. Go marks the
// descriptors that it opens itself, but not the descriptors that the host inherited.
func closeOnExec() {
	dir, err := os.Open(descriptorsDir)
	if err != nil {
		return
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0)
	for _, name := range names {
		if fd, err := strconv.Atoi(name); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
}

// runAs makes cmd run as another user, with that user's groups.
func runAs(cmd *exec.Cmd, u *user.User) error {
	if u == nil {
		return nil
	}
	ids, err := u.GroupIds()
	if err != nil {
		return fmt.Errorf("the groups of user %s: %w", u.Username, err)
	}
	c := &syscall.Credential{Uid: parseID(u.Uid), Gid: parseID(u.Gid)}
	for _, id := range ids {
		c.Groups = append(c.Groups, parseID(id))
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Credential = c
	return nil
}

// parseID parses a user or group ID, which is decimal on Unix.
func parseID(id string) uint32 {
	n, _ := strconv.ParseUint(id, 10, 32)
	return uint32(n)
}

func mayEnter(u *user.User, info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	groups, err := u.GroupIds()
	switch mode := info.Mode().Perm(); {
	case !ok || err != nil || parseID(u.Uid) == 0:
		return true
	case st.Uid == parseID(u.Uid):
		return mode&0o100 != 0
	case slices.Contains(groups, strconv.Itoa(int(st.Gid))):
		return mode&0o010 != 0
	default:
		return mode&0o001 != 0
	}
}

// lockFile locks f without waiting. The lock ends when f is closed or the process ends.
func lockFile(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// errLocked is the error of lockFile if another process holds the lock.
const errLocked = unix.EWOULDBLOCK

func ownedBy(info fs.FileInfo, u *user.User) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Uid == parseID(u.Uid)
}

// ownedByUs reports whether the host's user or root owns a file.
func ownedByUs(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && (st.Uid == 0 || int(st.Uid) == os.Geteuid())
}
