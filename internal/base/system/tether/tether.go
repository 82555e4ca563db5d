// Package tether runs a command whose processes end with this process, even if this one is killed. A second process
// sees to that, so it does not hold if both are killed together.
// 'diarchy lock' needs that: a command must not run on when its lock has passed to another.
//
// [Run] gives the command a process group and the terminal, as a debugger needs. A guard process kills the group
// when its pipe from this process closes. A process that leaves the group escapes. On Windows the command gets a
// job object.
//
// A [Job] on Linux leaves the command in the shell's process group instead, and finds its processes by their
// descent: read job_linux.go first. On other systems it does as Run does.
package tether

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// Run runs cmd, passes signals on to its processes, and returns its exit code, which is 128 + N after
// signal N. If ctx ends, the processes get SIGTERM, and are killed after the grace period. When cmd has
// ended, those that are left are killed. An error means that cmd was not started.
//
// guard is the arguments with which this program calls [Guard]. Run leaves the signals of job control
// ignored, so the program should end soon after it.
func Run(ctx context.Context, cmd *exec.Cmd, grace time.Duration, guard ...string) (code int, err error) {
	signals := catchForwarded()
	defer signal.Stop(signals)
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	return runInGroup(ctx, cmd, grace, signals, guard)
}

func catchForwarded() chan os.Signal {
	signals := make(chan os.Signal, 32)
	for _, s := range forwarded {
		if !signal.Ignored(s) { // as under nohup
			signal.Notify(signals, s)
		}
	}
	return signals
}

func runInGroup(ctx context.Context, cmd *exec.Cmd, grace time.Duration, signals <-chan os.Signal, guard []string) (code int, err error) {
	g, err := start(cmd, guard)
	if err != nil {
		return 0, err
	}
	defer g.close()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	var kill <-chan time.Time
	for stop := ctx.Done(); ; {
		select {
		case s := <-signals:
			g.signal(s)
		case <-stop:
			g.signal(syscall.SIGTERM)
			stop, kill = nil, time.After(grace)
		case <-kill:
			g.signal(os.Kill)
		case err := <-ended:
			return exitCode(err), nil
		}
	}
}

func exitCode(err error) int {
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0
	case !errors.As(err, &exit):
		return 1
	}
	return codeOf(exit.Sys().(syscall.WaitStatus))
}

func codeOf(s syscall.WaitStatus) int {
	if s.Signaled() {
		return 128 + int(s.Signal())
	}
	return s.ExitStatus()
}
