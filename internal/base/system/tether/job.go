package tether

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// A Job is this program as a shell sees it: it waits for something, and then runs a command that stands in
// its place. It catches signals until the program ends. Call Split, and unless that has done the work, Await
// and then Run. A Job is not for concurrent use.
type Job struct {
	guard   []string
	signals chan os.Signal
	caught  map[syscall.Signal]bool
	ending  syscall.Signal // the first signal that asks for the job's end; 0 if none has come
	front   int            // in a keeper, the process that the shell has started; else 0
	restore func()         // in a front, puts the terminal back; may be nil
}

// NewJob begins to catch signals. guard is as for [Run].
func NewJob(guard ...string) *Job {
	return &Job{guard: guard, signals: catchForwarded(), caught: map[syscall.Signal]bool{}}
}

// PID returns the process that the user has started.
func (j *Job) PID() int {
	if j.front != 0 {
		return j.front
	}
	return os.Getpid()
}

// RestoreTerminal is for after Split has done the work, if the command was cut short and could not tidy up. It
// gives the terminal back to the job, with the modes that it had at the start.
func (j *Job) RestoreTerminal() {
	if j.restore != nil {
		j.restore()
	}
}

// Linger is how long a Job on Linux lets processes run on after their command has come to its own end. A filter
// for the command's output needs that, since its input ends only with the command.
const Linger = 3 * time.Second

// An End says how a command has ended.
type End struct {
	// Code is the exit code, which is 128 + N after signal N.
	Code int
	// Survivors are processes of the command that could not be killed, such as those of another user.
	Survivors []int
	// Overdue has the id and name of each process that was killed because Linger was over.
	Overdue []string
	// Abandoned says that the keeper was killed, and the command for that reason.
	Abandoned bool
}

// Fate says in words what has become of a command that had to end.
func (e End) Fate() string {
	if len(e.Survivors) > 0 {
		return fmt.Sprintf("the command's processes %v cannot be killed and still run: end them", e.Survivors)
	}
	return "the command was ended"
}

// Await calls wait, and ends its context if a signal asks for the job's end. It then returns the exit code
// for that signal, and otherwise 0.
func (j *Job) Await(ctx context.Context, wait func(context.Context)) (code int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		wait(ctx)
	}()
	for {
		select {
		case s := <-j.signals:
			if j.note(s); j.ending != 0 {
				cancel()
			}
		case <-done:
			return j.interrupted()
		}
	}
}

// Run runs cmd like the function [Run]. Its standard streams must be files. After a signal that asks for the
// job's end, it starts nothing, and returns the exit code for that signal.
func (j *Job) Run(ctx context.Context, cmd *exec.Cmd, grace time.Duration) (End, error) {
	if code := j.interrupted(); code != 0 {
		return End{Code: code}, nil
	}
	if ctx.Err() != nil {
		return End{}, context.Cause(ctx)
	}
	return j.run(ctx, cmd, grace)
}

func (j *Job) runInGroup(ctx context.Context, cmd *exec.Cmd, grace time.Duration) (End, error) {
	code, err := runInGroup(ctx, cmd, grace, j.signals, j.guard)
	return End{Code: code}, err
}

// Finish is for a program that is about to exit with code. If that stands for a signal that the job has caught,
// Finish ends the process by this signal instead: only then does a shell stop its script after Ctrl-C.
func (j *Job) Finish(code int) {
	if j.front != 0 { // the front does it, and would take a keeper that ends by a signal for killed
		return
	}
	s := syscall.Signal(code - 128)
	// Go would answer SIGQUIT with its stacks. The first process of a container is immune to its own signals.
	if s != syscall.SIGINT && s != syscall.SIGTERM && s != syscall.SIGHUP || os.Getpid() == 1 || !j.received(s) {
		return
	}
	signal.Reset(s)
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(s) == nil {
		time.Sleep(signalWithin) // another thread may be the one that gets the signal
	}
}

// signalWithin is how long a signal that was sent to this process may take to arrive, on a busy host.
const signalWithin = time.Second

// received reports whether this process was sent s, which seems to have ended another process of the job. A signal
// for the whole job can end that one first, and Go cannot tell that a signal is in flight. So received waits for it.
func (j *Job) received(s syscall.Signal) bool {
	if !slices.Contains(forwarded, os.Signal(s)) {
		return false
	}
	for timeout := time.After(signalWithin); !j.caught[s]; {
		select {
		case caught := <-j.signals:
			j.note(caught)
		case <-timeout:
			j.interrupted()
			return j.caught[s]
		}
	}
	return true
}

// interrupted notes the signals that have come, and returns the exit code for one that asks for the end, or 0.
func (j *Job) interrupted() (code int) {
	for len(j.signals) > 0 {
		j.note(<-j.signals)
	}
	if j.ending == 0 {
		return 0
	}
	return 128 + int(j.ending)
}

// note records a signal, and returns what it means for the command; 0 if nothing.
func (j *Job) note(caught os.Signal) syscall.Signal {
	s := j.meaning(caught.(syscall.Signal))
	j.caught[s] = true
	switch s {
	case syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGKILL:
		if j.ending == 0 {
			j.ending = s
		}
	}
	return s
}
