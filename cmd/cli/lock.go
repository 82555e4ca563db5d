package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/tether"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

const lockLong = `Wait for the lock NAME, run COMMAND, and release the lock. Waiters get it in the order in
which they came. The lock is the key NAME of a key-value group: 'diarchy kv get NAME' shows
its holder, and 'diarchy kv delete NAME' takes it away.

COMMAND gets the fencing token in DIARCHY_LOCK_TOKEN. It rises with every grant of this lock.
Signals are passed on to COMMAND and its children. They are ended if the lock may be lost, or
if one of this command's two processes is killed. If both are killed together, as by
a kill by name, the children run on beside the next holder.

Children that outlive COMMAND, except daemons, are killed before the lock is released. On
Linux they first get 3 s to finish, unless a signal has killed COMMAND, and the lock stays
held while the job is stopped, as by Ctrl-Z.

The exit code is that of COMMAND, or:
   75  the lock was not free within --wait
   76  the lock may have been lost while COMMAND ran
  126  COMMAND cannot be run
  127  COMMAND was not found
  128 + N  signal N has ended the waiting`

// The exit codes of 'diarchy lock'. The last two are those of a shell.
const (
	exitLockBusy  = 75
	exitLockLost  = 76
	exitCannotRun = 126
	exitNotFound  = 127
)

const lockGuard = "lock-guard"

// lockAnswerWithin is how long the group has to say whether a lock is free, if --wait is shorter.
const lockAnswerWithin = 5 * time.Second

// lockRun is one run of 'diarchy lock'.
type lockRun struct {
	name, value   string
	wait, timeout time.Duration
	limited       bool // --wait was given
	child         *exec.Cmd
	job           *tether.Job
}

func lockCommand(io stdio) *cobra.Command {
	var r lockRun
	cmd := &cobra.Command{
		Use: "lock NAME -- COMMAND [ARGUMENT...]", Short: "Run a command while holding a lock", Long: lockLong,
		Example: "  diarchy lock migration -- ./migrate.sh\n  diarchy lock nightly --wait 0 -- sh -c 'backup --fence $DIARCHY_LOCK_TOKEN'",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := r.prepare(cmd, args, io); err != nil {
				return err
			}
			r.job = tether.NewJob(lockGuard)
			err := r.run(cmd)
			if _, ok := errors.AsType[*silent](err); ok {
				r.job.Finish(exitCode(&failure{err}))
			}
			return err
		},
	}
	cmd.Flags().StringP("group", "g", "", "the group (default: the group named kv, or the only key-value group)")
	cmd.Flags().DurationVar(&r.wait, "wait", 0, "wait for the lock at most this long; 0 does not wait (default: no limit)")
	cmd.Flags().DurationVar(&r.timeout, "session-timeout", client.DefaultLockTimeout, "the lock passes on when the group has not heard from its holder for this long")
	cmd.Flags().StringVar(&r.value, "value", "", "the key's value while the lock is held (default: host name and process id)")
	allowEmpty(cmd, "value")
	return targetFlags(cmd)
}

func lockGuardCommand() *cobra.Command {
	return &cobra.Command{
		Use: lockGuard, Short: "End the command of a 'diarchy lock' that was killed", Hidden: true, Args: exactly(),
		Run: func(*cobra.Command, []string) { tether.Guard() },
	}
}

// prepare checks the command line, so that nobody waits for a lock only to learn of a typing error.
func (r *lockRun) prepare(cmd *cobra.Command, args []string, io stdio) error {
	switch {
	case cmd.ArgsLenAtDash() != 1 || len(args) < 2:
		return usagef("'diarchy lock' needs NAME, then --, then COMMAND")
	case r.wait < 0:
		return usagef("--wait %s: expected 0 or more", r.wait)
	case r.timeout < service.SessionTimeoutMin || r.timeout > service.SessionTimeoutMax:
		return usagef("--session-timeout %s: expected %s to %s", r.timeout, service.SessionTimeoutMin, service.SessionTimeoutMax)
	}
	r.name, r.limited = args[0], cmd.Flags().Changed("wait")
	if err := checkKey(r.name); err != nil {
		return err
	}
	if _, err := exec.LookPath(args[1]); err != nil {
		return notRun(err)
	}
	r.child = exec.Command(args[1], args[2:]...)
	r.child.Stdin, r.child.Stdout, r.child.Stderr = io.in, display.Raw(io.out), display.Raw(io.err)
	return nil
}

// isText tells a script from a program for another system as shells do: its first line has no zero byte.
func isText(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	head := make([]byte, 128)
	n, _ := f.Read(head)
	line, _, _ := bytes.Cut(head[:n], []byte("\n"))
	return bytes.IndexByte(line, 0) < 0
}

// throughShell returns the command that execvp(3) runs for a script without "#!".
func throughShell(script *exec.Cmd) *exec.Cmd {
	sh := exec.Command("/bin/sh", append([]string{"--", script.Path}, script.Args[1:]...)...)
	sh.Env, sh.Stdin, sh.Stdout, sh.Stderr = script.Env, script.Stdin, script.Stdout, script.Stderr
	return sh
}

func notRun(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return &exitError{exitNotFound, err}
	}
	return &exitError{exitCannotRun, err}
}

// exitWith ends the program with an exit code that needs no words.
func exitWith(code int) error {
	if code == 0 {
		return nil
	}
	return &exitError{code, &silent{fmt.Errorf("exit code %d", code)}}
}

func (r *lockRun) run(cmd *cobra.Command) error {
	end, done, err := r.job.Split()
	if end.Code == exitLockLost || end.Code > 128 {
		r.job.RestoreTerminal()
	}
	switch {
	case err != nil:
		return &exitError{exitCannotRun, err}
	case end.Abandoned:
		return &exitError{exitLockLost, fmt.Errorf("the process that kept lock %q was killed; %s", r.name, end.Fate())}
	case done:
		return exitWith(end.Code)
	}
	if !cmd.Flags().Changed("value") {
		host, _ := os.Hostname()
		r.value = fmt.Sprintf("%s:%d", host, r.job.PID())
	}
	t, err := targetOf(cmd)
	if err != nil {
		return err
	}
	defer func() { _ = t.Close() }() // reach may replace its client
	var lock *client.Lock
	signalled := r.job.Await(cmd.Context(), func(ctx context.Context) { lock, err = r.acquire(ctx, cmd, t) })
	switch {
	case err == nil:
		return r.hold(cmd, lock, t)
	case signalled != 0:
		return exitWith(signalled)
	}
	return err
}

func (r *lockRun) acquire(ctx context.Context, cmd *cobra.Command, t *target) (*client.Lock, error) {
	if err := t.connect(ctx, cmd); err != nil {
		return nil, err
	}
	short, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	group, err := t.checkedKVGroup(short, cmd)
	if err != nil {
		return nil, err
	}
	store, o := t.Group(group).KV(), client.LockOptions{Value: []byte(r.value), Timeout: r.timeout}
	var lock *client.Lock
	switch {
	case !r.limited:
		lock, err = store.Lock(ctx, r.name, o)
	case r.wait == 0:
		lock, err = store.TryLock(short, r.name, o)
	default:
		answer, cancel := context.WithTimeout(short, lockAnswerWithin)
		defer cancel()
		limit := time.Now().Add(r.wait)
		limited, cancel := context.WithDeadline(ctx, limit)
		defer cancel()
		lock, err = store.Lock(limited, r.name, o)
		// A wait that is over before the group has answered must do no worse than --wait 0.
		if err != nil && !errors.Is(err, client.ErrConflict) && !time.Now().Before(limit) && answer.Err() == nil {
			lock, err = store.TryLock(answer, r.name, o)
		}
	}
	if errors.Is(err, client.ErrConflict) {
		err = &exitError{exitLockBusy, fmt.Errorf("%w; 'diarchy kv get' shows the holder", err)}
	}
	return lock, err
}

// hold runs the command, and releases the lock.
func (r *lockRun) hold(cmd *cobra.Command, lock *client.Lock, t *target) error {
	r.child.Env = append(os.Environ(), "DIARCHY_LOCK_TOKEN="+strconv.FormatUint(lock.Token(), 10))
	// The lock's context ends a tenth of the timeout early. The command gets half of that to end.
	held, grace := lock.Context(), r.timeout/20
	end, notStarted := r.job.Run(held, r.child, grace)
	if errors.Is(notStarted, syscall.ENOEXEC) && isText(r.child.Path) {
		r.child = throughShell(r.child)
		end, notStarted = r.job.Run(held, r.child, grace)
	}
	lost := context.Cause(held)
	// A session that is confirmed up to now lasts longer than this. So if it has ended, the group's
	// silence after the command's end is not the reason.
	ctx, cancel := context.WithTimeout(context.Background(), min(t.timeout, r.timeout/2))
	defer cancel()
	err := lock.Unlock(ctx)
	if len(end.Overdue) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: killed what still ran %s after the command's end: %s; let the command wait for its processes\n",
			tether.Linger, strings.Join(end.Overdue, ", "))
	}
	switch {
	case lost != nil && r.child.Process == nil:
		return &exitError{exitLockLost, fmt.Errorf("%v; the command was not started", lost)}
	case lost != nil:
		return &exitError{exitLockLost, fmt.Errorf("%v; %s", lost, end.Fate())}
	case len(end.Survivors) > 0:
		return &exitError{exitLockLost, fmt.Errorf("lock %q is no longer held, but %s", r.name, end.Fate())}
	case errors.Is(err, client.ErrConflict), errors.Is(err, client.ErrSessionExpired):
		return &exitError{exitLockLost, fmt.Errorf("the lock may have been lost while the command ran: %w", err)}
	case notStarted != nil:
		return notRun(notStarted)
	case err != nil: // the command has done its work under the lock, so its exit code counts
		return &exitError{end.Code, fmt.Errorf("the command has ended, but the lock may stay held for up to %s: %v", r.timeout, err)}
	}
	return exitWith(end.Code)
}
