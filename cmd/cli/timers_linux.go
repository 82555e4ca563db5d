package cli

import (
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/lab/dev"
)

const (
	defaultTimerSlack = 50 * time.Microsecond // the default of Linux
	// relaxedVariable tells the restarted program not to restart again. Its value is the
	// process id, so that child processes ignore it.
	relaxedVariable = "TIMER_SLACK_SET_IN"
)

// relaxTimers restarts this program with a larger timer slack. The slack is the delay by which
// Linux may prolong a sleep. If somebody has chosen another slack than the default, relaxTimers
// does nothing.
//
// While a goroutine is in a system call such as fsync, a thread of the Go runtime sleeps for
// 20 µs at a time. With the default slack, these sleeps take a quarter of the CPU time of a
// busy cluster. The runtime starts that thread before any code of this program runs, so the
// program cannot change the thread's slack. But a restarted program begins with the new slack,
// and all its threads inherit it. Plugins inherit it too.
//
// The scheduling policy stays as it is. SCHED_BATCH serves a few more requests on a machine of the
// node's own, but multiplies the latency when other programs use all processors.
func relaxTimers() {
	runtime.LockOSThread() // the slack belongs to the thread that calls exec
	defer runtime.UnlockOSThread()
	self := strconv.Itoa(os.Getpid())
	if os.Getenv(relaxedVariable) == self {
		_ = os.Unsetenv(relaxedVariable)
		return
	}
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil || time.Duration(slack) != defaultTimerSlack {
		return
	}
	path, err := os.Executable()
	if err != nil || unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(dev.TimerSlack), 0, 0, 0) != nil {
		return
	}
	_ = syscall.Exec(path, os.Args, append(os.Environ(), relaxedVariable+"="+self))
	// The restart failed. The node works with the default slack too.
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(defaultTimerSlack), 0, 0, 0)
}
