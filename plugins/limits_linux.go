package plugins

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"runtime"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"golang.org/x/sys/unix"
)

const canLimit = true

// launch starts cmd. If a control group limits the plugin's memory, cmd starts in that group.
// Call launch on a thread that no other goroutine uses.
func (c *child) launch(cmd *exec.Cmd) error {
	if c.memory != nil {
		return c.memory.start(cmd)
	}
	return cmd.Start()
}

// limit sets the resource limits of the process. It is called twice: right after the start
// and after the handshake. The second call is needed because a Go program that runs as root
// raises its own limit on open files while it starts, and because only then it is known what Node
// has reserved.
func (c *child) limit(greeted bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.proc == nil || c.reaped {
		return nil
	}
	set := func(resource int, value int64) error {
		if value == 0 {
			return nil
		}
		return unix.Prlimit(c.proc.Pid, resource, &unix.Rlimit{Cur: uint64(value), Max: uint64(value)}, nil)
	}
	data := c.limits.MemoryBytes
	switch {
	case c.memory != nil:
		data = 0
	case data != 0 && c.onNode && greeted:
		data += min(memlimit.Untouched(c.proc.Pid), nodeReserveMax)
	case data != 0 && c.onNode:
		data += nodeReserveMax
	}
	err := asUser(c.account, func() error {
		return errors.Join(set(unix.RLIMIT_NOFILE, int64(c.limits.OpenFiles)), set(unix.RLIMIT_DATA, data))
	})
	if err == nil || errors.Is(err, syscall.ESRCH) {
		return nil // ESRCH: the process has ended, and its exit status says why
	}
	c.failed = fmt.Errorf("setting its resource limits: %w", err)
	return c.failed
}

// asUser calls f on a thread whose real user is u. Without CAP_SYS_RESOURCE, which
// containers seldom have, root can set limits only for processes of its own real user.
// The effective user stays root, so that the thread can change back.
func asUser(u *user.User, f func() error) error {
	if u == nil {
		return f()
	}
	const keep = ^uintptr(0)
	become := func(uid, gid int) error {
		// These calls change only this thread, but the functions of package syscall would
		// change all threads.
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESGID, uintptr(gid), keep, keep); errno != 0 {
			return errno
		}
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, uintptr(uid), keep, keep); errno != 0 {
			return errno
		}
		return nil
	}
	runtime.LockOSThread()
	uid, gid := os.Getuid(), os.Getgid()
	err := become(int(parseID(u.Uid)), int(parseID(u.Gid)))
	if err == nil {
		err = f()
	}
	if back := become(uid, gid); back != nil {
		return errors.Join(err, back) // keep the thread locked, so that no other goroutine uses it
	}
	runtime.UnlockOSThread()
	return err
}

// isStopped reports whether a process is stopped by a signal or a debugger.
func isStopped(pid string) bool {
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	_, rest, _ := strings.Cut(string(stat), ") ")
	return err == nil && strings.HasPrefix(rest, "T")
}
