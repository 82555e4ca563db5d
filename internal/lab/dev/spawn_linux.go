package dev

import (
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// TimerSlack is the timer slack of the nodes: the delay by which Linux may prolong a sleep. Nodes
// inherit this value from this process. A node that was started in another way must restart itself
// to get the value (cmd/cli/timers_linux.go).
const TimerSlack = time.Millisecond

// lockThread keeps the calling goroutine on one thread until the goroutine ends, because the
// kernel sends the parent-death signal when the thread that started the child ends. It also
// sets the thread's timer slack, which children inherit.
func lockThread() {
	runtime.LockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(TimerSlack), 0, 0, 0)
}

// attributes puts a child in its own process group, so that Ctrl-C in the terminal reaches
// only this process. It also sets the parent-death signal.
func attributes(deathSignal bool) *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Setpgid: true}
	if deathSignal {
		a.Pdeathsig = syscall.SIGKILL
	}
	return a
}
