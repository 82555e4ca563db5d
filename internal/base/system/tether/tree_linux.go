package tether

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// killWithin is how long killed processes may take to end. One that waits for a disk ends only after that.
const killWithin = 5 * time.Second

// A process is what /proc/PID/stat says.
type process struct {
	id
	name                   string
	parent, group, session int
	foreground             int    // the process group that has its terminal; -1 without one
	ignored                uint64 // a bit for each signal
	ended                  bool   // it only waits to be reaped
}

// An id tells a process from a later one with its number.
type id struct {
	pid   int
	began uint64
}

func (p process) ignores(s syscall.Signal) bool { return p.ignored>>(s-1)&1 != 0 }

func inspect(pid int) (_ process, found bool) {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	nameEnd := bytes.LastIndexByte(stat, ')') // the name may have any characters
	fields := bytes.Fields(stat[nameEnd+1:])
	const first, last = 3, 33 // fields are numbered as in proc(5)
	if len(fields) <= last-first {
		return process{}, false
	}
	_, name, _ := bytes.Cut(stat[:nameEnd], []byte("("))
	field := func(n int) int64 {
		v, _ := strconv.ParseInt(string(fields[n-first]), 10, 64)
		return v
	}
	return process{
		id: id{pid, uint64(field(22))}, parent: int(field(4)), group: int(field(5)), session: int(field(6)),
		foreground: int(field(8)), ignored: uint64(field(last)), name: string(name),
		ended: bytes.ContainsAny(fields[0], "ZX") && field(20) <= 1, // the state is that of the first thread
	}, true
}

// adoptOrphans makes this process the parent of each descendant whose own parent ends. It reports whether
// descendants can then be found: /proc may be missing, or belong to another namespace.
func adoptOrphans() bool {
	self, _ := os.Readlink("/proc/self")
	return self == strconv.Itoa(os.Getpid()) && unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == nil
}

func everyone(process) bool { return true }

// descendants returns those that match and have not ended, parents first. If one does not match, those below it
// are left out too, unless deep is set.
func descendants(match func(process) bool, deep bool) (found []process) {
	var info unix.Siginfo
	if errors.Is(unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil), unix.ECHILD) {
		return nil // saves reading about all processes of the computer
	}
	children := map[int][]process{}
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			if p, ok := inspect(pid); ok {
				children[p.parent] = append(children[p.parent], p)
			}
		}
	}
	var visit func(parent int)
	visit = func(parent int) {
		below := children[parent]
		delete(children, parent) // numbers that were reused during the reading could form a circle
		for _, p := range below {
			matches := match(p)
			if matches && !p.ended {
				found = append(found, p)
			}
			if matches || deep {
				visit(p.pid)
			}
		}
	}
	visit(os.Getpid())
	return found
}

// remaining returns the descendants that killAll would kill. Like that, it believes only the second empty reading.
func remaining(match func(process) bool) []process {
	if found := descendants(match, false); len(found) > 0 {
		return found
	}
	return descendants(match, false)
}

// inherited returns the descendants that a shell has left to this process, as for "> >(tee log)".
func inherited() map[id]bool {
	ids := map[id]bool{}
	for _, p := range descendants(everyone, true) {
		ids[p.id] = true
	}
	return ids
}

func (p process) signal(s syscall.Signal) error {
	held, err := os.FindProcess(p.pid) // first, so that the number cannot change hands after the check
	if err != nil {
		return err
	}
	defer func() { _ = held.Release() }()
	if now, _ := inspect(p.pid); now.id != p.id {
		return os.ErrProcessDone
	}
	return held.Signal(s)
}

func signalAll(s syscall.Signal, match func(process) bool) {
	for _, p := range descendants(match, true) {
		_ = p.signal(s)
	}
}

// killAll kills the descendants that match, but none below one that does not. It waits for their end, and
// returns those that still run.
func killAll(match func(process) bool) (survivors []int) {
	deadline := time.Now().Add(killWithin)
	backoff := notify.Backoff{Min: time.Millisecond, Max: 100 * time.Millisecond}
	// A reading of /proc misses a process whose parent ends meanwhile, so it takes two that find nothing to kill.
	for calm := 0; calm < 2 && time.Now().Before(deadline); {
		survivors, calm = nil, calm+1
		for _, p := range descendants(match, false) {
			survivors = append(survivors, p.pid)
			if !errors.Is(p.signal(syscall.SIGKILL), syscall.EPERM) {
				calm = 0
			}
		}
		if calm == 0 {
			time.Sleep(backoff.Next())
		}
	}
	return survivors
}

// reap collects all children that have ended, and returns the status of the given one if it is among them.
func reap(child int) (status syscall.WaitStatus, ended bool) {
	for {
		var s syscall.WaitStatus
		switch pid, _ := syscall.Wait4(-1, &s, syscall.WNOHANG, nil); {
		case pid <= 0:
			return status, ended
		case pid == child:
			status, ended = s, true
		}
	}
}
