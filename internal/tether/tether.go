// Package tether runs a command whose processes cannot outlive this process, even if this one is killed.
// 'diarchy lock' needs that: a command must not run on when its lock has passed to another.
//
// On Unix the command gets a process group, together with a guard process that kills the group when its
// pipe from this process closes. A process that leaves the group, as a daemon does, escapes. On Windows
// the command gets a job object.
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
	signals := make(chan os.Signal, len(forwarded))
	for _, s := range forwarded {
		if !signal.Ignored(s) { // as under nohup
			signal.Notify(signals, s)
		}
	}
	defer signal.Stop(signals)
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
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
	if s, ok := exit.Sys().(syscall.WaitStatus); ok && s.Signaled() {
		return 128 + int(s.Signal())
	}
	return exit.ExitCode()
}
