package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
)

// Spec describes a process to start.
type Spec struct {
	Name string
	Path string
	Args []string
	// Env is the whole environment; nil means this process's environment.
	Env []string
	Dir string
	// Log receives standard output and standard error; nil discards them.
	Log *os.File
	// Faults must be true if the process calls AcceptFaults. The process then gets its faults
	// from its parent, and waits for the first faults before it starts its work.
	Faults bool
}

// Tree is a set of child processes that exit when this process exits. It is safe for concurrent
// use.
type Tree struct {
	// spawn passes functions to the thread that starts all processes. This thread must live
	// as long as the tree: when the thread that has started a process exits, Linux sends the
	// process the parent-death signal.
	spawn chan func()
	done  chan struct{}
	once  sync.Once

	mu        sync.Mutex
	closed    bool
	processes []*Process

	// noDeathSignal turns the parent-death signal off. A test sets it to check that the pipe on
	// standard input also ends the children.
	noDeathSignal bool
}

// NewTree returns an empty tree. The caller must close it.
func NewTree() *Tree {
	t := &Tree{spawn: make(chan func()), done: make(chan struct{})}
	go t.spawner()
	return t
}

// spawner is the thread that starts processes.
func (t *Tree) spawner() {
	lockThread()
	for f := range t.spawn {
		f()
	}
	close(t.done)
}

// Process is a child process, running or exited.
type Process struct {
	spec Spec
	cmd  *exec.Cmd
	// The field "alive" is this process's end of the child's standard input. If the child
	// accepts faults, the field "orders" sends them through the same connection.
	alive  io.Closer
	orders *line
	paused atomic.Bool
	done   chan struct{}
	err    error
}

var errClosed = errors.New("the process tree is closed")

// Start starts a process.
func (t *Tree) Start(spec Spec) (*Process, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, errClosed
	}
	p := &Process{spec: spec, done: make(chan struct{})}
	p.cmd = exec.Command(spec.Path, spec.Args...)
	p.cmd.Env, p.cmd.Dir = spec.Env, spec.Dir
	if spec.Log != nil {
		p.cmd.Stdout, p.cmd.Stderr = spec.Log, spec.Log
	}
	p.cmd.SysProcAttr = attributes(!t.noDeathSignal)
	theirs, err := p.connect()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
	started := make(chan error)
	t.spawn <- func() { started <- p.cmd.Start() }
	err = <-started
	if theirs != nil {
		_ = theirs.Close()
	}
	if err != nil {
		_ = p.alive.Close()
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
	t.processes = append(t.processes, p)
	go p.reap()
	return p, nil
}

// connect creates the child's standard input. It returns the child's end if the caller must
// close that end after the start. Otherwise it returns nil, and cmd closes the end itself.
func (p *Process) connect() (theirs *os.File, err error) {
	if !p.spec.Faults {
		p.alive, err = p.cmd.StdinPipe()
		return nil, err
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	p.cmd.Stdin, p.alive, p.orders = theirs, ours, newLine(ours, p.done)
	return theirs, nil
}

func (p *Process) reap() {
	p.err = p.cmd.Wait()
	close(p.done)
	_ = p.alive.Close()
}

// Inject replaces the process's faults, and waits until the new faults are in place. It
// does not wait for a paused process, which applies the faults when it is resumed.
func (p *Process) Inject(f Faults) error { return p.inject(f, !p.paused.Load()) }

func (p *Process) inject(f Faults, answers bool) error {
	if p.orders == nil {
		return fmt.Errorf("%s was started without Spec.Faults", p.spec.Name)
	}
	if err := p.orders.tell(f, answers); err != nil {
		return fmt.Errorf("inject faults into %s: %w", p.spec.Name, err)
	}
	return nil
}

// Restart waits until a process has exited and starts it again.
func (t *Tree) Restart(p *Process) (*Process, error) {
	<-p.done
	return t.Start(p.spec)
}

// Close sends SIGTERM to all processes and waits until they have exited. When ctx ends, it
// kills the processes that are still running. No process is left when Close returns.
func (t *Tree) Close(ctx context.Context) error {
	all := t.close()
	defer t.release()
	for _, p := range all {
		p.terminate()
	}
	var err error
	for _, p := range all {
		select {
		case <-p.done:
		case <-ctx.Done():
			err = errors.Join(err, fmt.Errorf("%s did not exit in time and was killed", p.spec.Name))
			p.Kill()
		}
	}
	return err
}

// Kill kills all processes with SIGKILL.
func (t *Tree) Kill() {
	all := t.close()
	defer t.release()
	for _, p := range all {
		p.Kill()
	}
}

func (t *Tree) close() []*Process {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	return t.processes
}

// release ends the thread that has started the processes. All processes must have exited
// before. Otherwise the parent-death signal would kill processes that are still shutting
// down.
func (t *Tree) release() {
	t.once.Do(func() { close(t.spawn) })
	<-t.done
}

// Name returns the name from the process's Spec.
func (p *Process) Name() string { return p.spec.Name }

// PID returns the process's id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Err waits for the process to exit. It returns nil for exit code 0.
func (p *Process) Err() error {
	<-p.done
	return p.err
}

// Signal sends a signal. It fails if the process has exited.
func (p *Process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// terminate asks the process to exit. Windows has no SIGTERM, but the end of its input has the same effect.
func (p *Process) terminate() {
	if p.Signal(syscall.SIGTERM) != nil {
		_ = p.alive.Close()
	}
}

// Kill sends SIGKILL and waits until the process has exited.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
}

// Stop sends SIGTERM and waits until the process has exited. When ctx ends, it kills the
// process.
func (p *Process) Stop(ctx context.Context) error {
	p.terminate()
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		p.Kill()
		return ctx.Err()
	}
}

// WatchParent calls the given function when the parent process exits. The parent must have
// started this process through a Tree. Standard input then ends when the parent exits.
func WatchParent(gone func()) {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		gone()
	}()
}
