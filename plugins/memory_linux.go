package plugins

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"golang.org/x/sys/unix"
)

// A memoryGroup is a control group (cgroup) that limits the memory of one plugin
// process and of the processes that it starts.
type memoryGroup struct {
	dir string
	// home is the host's own group, in version 1 of control groups; "" in version 2.
	home string
}

// memoryGroupPrefix is followed by the host's PID and a name.
const memoryGroupPrefix = "diarchy-plugin-"

// newMemoryGroup creates a group. An error says why this computer does not allow it.
func newMemoryGroup(name string, bytesMax int64) (*memoryGroup, error) {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	own, v1 := memlimit.OwnGroup(groups, mounts)
	if own == "" {
		return nil, errors.New("no control group with a memory controller is mounted")
	}
	parent, home := own, own
	if !v1 {
		home = ""
		if parent, err = delegated(own); err != nil {
			return nil, err
		}
	}
	removeEmptyGroups(parent)
	g := &memoryGroup{dir: filepath.Join(parent, memoryGroupPrefix+strconv.Itoa(os.Getpid())+"-"+name), home: home}
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		return nil, err
	}
	if err := g.limit(bytesMax); err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

// delegated is for version 2 of control groups. It returns the group that the service manager has
// delegated to this node. Below that group, this process may create groups with a memory limit. The
// kernel allows this only if the delegated group itself has no processes. So this function first
// moves them into a subgroup.
func delegated(own string) (string, error) {
	parent := own
	switch above := filepath.Dir(own); {
	case isDelegated(own):
		if err := moveProcesses(own, filepath.Join(own, "node")); err != nil {
			return "", err
		}
	case isDelegated(above): // an earlier call has moved the processes
		parent = above
	default:
		return "", fmt.Errorf("the control group %s is not delegated to this node; set Delegate=memory in its systemd unit", own)
	}
	control := filepath.Join(parent, "cgroup.subtree_control")
	if on, err := os.ReadFile(control); err == nil && slices.Contains(strings.Fields(string(on)), "memory") {
		return parent, nil
	}
	return parent, os.WriteFile(control, []byte("+memory"), 0)
}

func isDelegated(group string) bool {
	return hasFlag(group, "user.delegate") || hasFlag(group, "trusted.delegate")
}

// moveProcesses moves all processes of one group into another.
func moveProcesses(from, to string) error {
	if err := os.Mkdir(to, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	found, err := os.ReadFile(filepath.Join(from, "cgroup.procs"))
	if err != nil {
		return err
	}
	for _, pid := range strings.Fields(string(found)) {
		err := os.WriteFile(filepath.Join(to, "cgroup.procs"), []byte(pid), 0)
		if err != nil && !errors.Is(err, syscall.ESRCH) { // ESRCH: the process has ended
			return err
		}
	}
	return nil
}

func hasFlag(path, name string) bool {
	var value [8]byte
	n, err := unix.Getxattr(path, name, value[:])
	return err == nil && string(value[:n]) == "1"
}

// removeEmptyGroups removes groups of hosts that were killed. A group that still has
// processes stays, because the kernel refuses to remove it.
func removeEmptyGroups(parent string) {
	for _, dir := range glob.In(parent, memoryGroupPrefix+"*") {
		host, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), memoryGroupPrefix), "-")
		if pid, err := strconv.Atoi(host); err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = os.Remove(dir)
		}
	}
}

func (g *memoryGroup) limit(bytesMax int64) error {
	value := []byte(strconv.FormatInt(bytesMax, 10))
	set := func(file string, value []byte) error { return os.WriteFile(filepath.Join(g.dir, file), value, 0) }
	// The group has no files for swap if the kernel does not account for swap.
	if g.home != "" {
		err := set("memory.limit_in_bytes", value)
		_ = set("memory.memsw.limit_in_bytes", value)
		return err
	}
	_ = set("memory.swap.max", []byte("0"))
	return errors.Join(set("memory.max", value), set("memory.oom.group", []byte("1")))
}

// start starts cmd within the group. In version 1 a process starts in the group of the thread
// that started it. So the calling thread moves into the group and back, and no other
// goroutine may run on this thread.
func (g *memoryGroup) start(cmd *exec.Cmd) error {
	if g.home == "" {
		dir, err := os.Open(g.dir)
		if err != nil {
			return err
		}
		defer dir.Close()
		cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(dir.Fd())
		return cmd.Start()
	}
	if err := moveThread(g.dir); err != nil {
		return err
	}
	err := cmd.Start()
	back := moveThread(g.home)
	if err == nil && back != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	return errors.Join(err, back)
}

// moveThread moves the calling thread into a group.
func moveThread(dir string) error {
	return os.WriteFile(filepath.Join(dir, "tasks"), []byte("0"), 0)
}

// exceeded reports whether the kernel killed a process because of its memory use.
func (g *memoryGroup) exceeded() bool {
	file := "memory.events"
	if g.home != "" {
		file = "memory.oom_control"
	}
	b, err := os.ReadFile(filepath.Join(g.dir, file))
	if err != nil {
		return false
	}
	for lines := bufio.NewScanner(bytes.NewReader(b)); lines.Scan(); {
		if n, ok := strings.CutPrefix(lines.Text(), "oom_kill "); ok {
			return n != "0"
		}
	}
	return false
}

// close removes the group. It retries, because the kernel may report processes for a
// moment after they have ended.
func (g *memoryGroup) close() (err error) {
	for range 50 {
		if err = os.Remove(g.dir); !errors.Is(err, syscall.EBUSY) {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return err
}
