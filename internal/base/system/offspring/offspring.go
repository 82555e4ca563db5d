// Package offspring sends signals only to processes that this one has started, directly or through others.
//
// A process id from a status, a file or a program's output cannot be trusted: it is 0 after a failed call,
// which kill(2) takes for the caller's whole process group, and it may have been given to a stranger since.
package offspring

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
)

// ErrStranger refuses a process id. No signal was sent.
var ErrStranger = errors.New("not a process that this one has started")

// Find returns the descendant with the given id. On Linux the result goes on meaning that process after it has
// lost its parent or ended. A system without Linux's /proc does not tell parents, so Find refuses there only
// the ids that no descendant can have.
func Find(pid int) (*os.Process, error) {
	if pid <= 1 || pid == os.Getpid() || pid == os.Getppid() {
		return nil, fmt.Errorf("process %d: %w", pid, ErrStranger)
	}
	p, err := os.FindProcess(pid) // first, so that the id cannot change hands after the check
	if err != nil {
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	if !descends(pid) {
		_ = p.Release()
		return nil, fmt.Errorf("process %d has ended, or is %w", pid, ErrStranger)
	}
	return p, nil
}

// Signal sends a signal to the descendant with the given id.
func Signal(pid int, s os.Signal) error {
	p, err := Find(pid)
	if err != nil {
		return err
	}
	defer func() { _ = p.Release() }()
	return p.Signal(s)
}

func descends(pid int) bool {
	self := os.Getpid()
	if _, known := parentOf(self); !known || runtime.GOOS != "linux" { // Wine shows its host's /proc, which has other ids
		return true
	}
	for pid > 1 && pid != self {
		pid, _ = parentOf(pid)
	}
	return pid == self
}

func parentOf(pid int) (parent int, known bool) {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]) // the name before it may have any characters
	if len(fields) < 2 {
		return 0, false
	}
	parent, err := strconv.Atoi(string(fields[1]))
	return parent, err == nil
}
