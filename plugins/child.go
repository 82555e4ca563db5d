package plugins

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/plugins/internal/confine"
	"github.com/diarchy/diarchy/plugins/internal/oom"
	"github.com/hashicorp/go-plugin"
)

const (
	// busyRetries and busyPause handle the error "text file busy". The system returns it if a
	// program's file is still open for writing. While the host writes a copy of a program,
	// another child process can inherit the open file, and keeps it until its exec.
	busyRetries = 100
	busyPause   = 10 * time.Millisecond

	// drainTimeout is how long the host reads output after the process has ended. Without a
	// limit, it might read for ever: a process that the plugin started in another process
	// group can keep the pipes open.
	drainTimeout = time.Second

	// releaseGrace is how long a killed process may take to release its memory, before another can be killed.
	releaseGrace = 100 * time.Millisecond

	// handshakeBytesMax limits the first line of output, which should be the handshake. The host
	// cuts a longer line before it passes the line to go-plugin, which cannot read lines of 64
	// KiB or more. A real handshake is much shorter than this limit.
	handshakeBytesMax = 16 << 10
)

// A child is one operating system process. It is started once at most, and implements
// go-plugin's runner.Runner.
//
// Invariants: the process has its own process group. On Linux, the group is killed only before the
// process is reaped, so the PID cannot belong to another process; awaitEnd has the rule of each system.
// The thread that started the process lives as long as the process. The channel "done" is closed after
// the process is reaped and its output is read.
type child struct {
	staged    staged
	path      string // what is executed: the copy, or its interpreter
	name      string // argv[0]
	args, env []string
	socketDir string
	output    *output
	limits    Limits
	onNode    bool                  // the program runs on Node
	account   *user.User            // nil for the host's own user
	instead   func(*exec.Cmd) error // Spec.Launch: starts the process instead of (*exec.Cmd).Start; may be nil
	memory    *memoryGroup          // nil if no control group limits the memory
	policy    *confine.Policy       // nil if the process is not confined
	oom       *oom.Killer

	// handshake passes the first line of standard output to go-plugin.
	handshake     *io.PipeReader
	handshakeLine *io.PipeWriter

	done chan struct{}

	mu     sync.Mutex
	stdin  *os.File    // the host's end; closing it asks the process to end
	proc   *os.Process // nil until it has started
	first  string      // the first line of standard output
	reaped bool
	killed bool // the host killed the process before it was reaped
	// oomKilled: the kernel killed the process because it exceeded its memory limit.
	oomKilled bool
	// outOfMemory is set if the host killed the process before the kernel could.
	outOfMemory error
	state       *os.ProcessState
	failed      error // why the process could not be started
}

func newChild(s Spec, p staged, socketDir string, out *output, killer *oom.Killer) *child {
	c := &child{
		staged: p, path: p.path, name: s.Path, args: s.Args, env: append(goMemLimit(s), s.Env...), socketDir: socketDir,
		output: out, oom: killer, limits: s.Limits, instead: s.Launch, onNode: runsOnNode(s.Path, p.path), done: make(chan struct{}),
	}
	if len(s.Interpreter) > 0 {
		c.path, c.name, c.args = s.Interpreter[0], s.Interpreter[0], slices.Concat(s.Interpreter[1:], []string{p.path}, s.Args)
	}
	if c.onNode {
		c.env = withNodeHeap(withMallocSettings(c.env), nodeHeapBytes(s.Limits.MemoryBytes, memlimit.OfSystem()))
	}
	c.handshake, c.handshakeLine = io.Pipe()
	return c
}

// setEnv adds go-plugin's environment variables. They come last, so that the Spec's
// variables cannot change the handshake.
func (c *child) setEnv(protocol []string) {
	c.env = append(append([]string(nil), c.env...), protocol...)
	c.env = append(c.env, plugin.EnvUnixSocketDir+"="+c.socketDir)
}

// Start implements runner.Runner.
func (c *child) Start(context.Context) error {
	closeOnExec()
	stdin, stdinW, err := os.Pipe()
	if err != nil {
		return err
	}
	defer stdin.Close()
	stdout, stdoutW, err := os.Pipe()
	if err != nil {
		return errors.Join(err, stdinW.Close())
	}
	defer stdoutW.Close()
	stderr, stderrW, err := os.Pipe()
	if err != nil {
		return errors.Join(err, stdinW.Close(), stdout.Close())
	}
	defer stderrW.Close()

	started := make(chan error)
	reaped := make(chan struct{})
	go c.run(stdin, stdoutW, stderrW, started, reaped)
	if err := <-started; err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.failed = notRunnable(err, c.path)
		return errors.Join(c.failed, stdinW.Close(), stdout.Close(), stderr.Close())
	}
	c.mu.Lock()
	c.stdin = stdinW
	c.mu.Unlock()
	go c.drain(stdout, stderr, reaped)
	return c.limit(false)
}

// run starts the process and waits for its end. Both happen on one locked thread, because the
// kernel kills the process when that thread ends.
func (c *child) run(stdin, stdout, stderr *os.File, started chan<- error, reaped chan<- struct{}) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd, err := c.exec(stdin, stdout, stderr)
	started <- err
	if err != nil {
		return
	}
	defer close(reaped)
	unwatch := c.oom.Watch(cmd.Process.Pid, c.killForMemory)
	reap := awaitEnd(cmd)
	unwatch()
	c.mu.Lock()
	defer c.mu.Unlock()
	killGroup(cmd.Process) // also ends the processes that the plugin started
	reap()
	c.reaped, c.state = true, cmd.ProcessState
}

func (c *child) exec(stdin, stdout, stderr *os.File) (*exec.Cmd, error) {
	for try := 0; ; try++ {
		cmd := &exec.Cmd{
			Path: c.path, Args: append([]string{c.name}, c.args...), Env: c.env,
			Stdin: stdin, Stdout: stdout, Stderr: stderr,
		}
		isolate(cmd)
		if err := runAs(cmd, c.account); err != nil {
			return cmd, err
		}
		err := c.startUnlessKilled(cmd)
		if err == nil || !errors.Is(err, syscall.ETXTBSY) || try == busyRetries {
			return cmd, err
		}
		time.Sleep(busyPause)
	}
}

var errNotStarted = errors.New("cancelled before the process was started")

func (c *child) startUnlessKilled(cmd *exec.Cmd) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.killed {
		return errNotStarted
	}
	start := c.launch
	if c.instead != nil {
		start = c.instead
	}
	var err error
	if c.policy != nil {
		err = confine.Start(cmd, *c.policy, start)
	} else {
		err = start(cmd)
	}
	if err == nil {
		c.proc = cmd.Process
	}
	return err
}

// drain reads all output, and then closes the channel "done".
func (c *child) drain(stdout, stderr *os.File, reaped <-chan struct{}) {
	var readers sync.WaitGroup
	readers.Go(func() { c.readStdout(stdout) })
	readers.Go(func() { readLines(stderr, c.output.stderr) })
	<-reaped
	closePipes := func() { _, _ = stdout.Close(), stderr.Close() }
	timeout := time.AfterFunc(drainTimeout, closePipes) // pipes have no deadlines on Windows
	readers.Wait()
	timeout.Stop()
	c.output.end()
	if c.memory != nil {
		c.mu.Lock()
		c.oomKilled = c.memory.exceeded()
		c.mu.Unlock()
	}
	closePipes()
	c.closeStdin()
	close(c.done)
}

// readStdout passes the first line to go-plugin and all others to the log.
func (c *child) readStdout(stdout *os.File) {
	defer c.handshakeLine.Close()
	first := true
	readLines(stdout, func(line []byte) {
		if !first {
			c.output.stdout(line)
			return
		}
		first = false
		line = line[:min(len(line), handshakeBytesMax)]
		c.mu.Lock()
		c.first = string(line)
		c.mu.Unlock()
		_, _ = c.handshakeLine.Write(append(line[:len(line):len(line)], '\n'))
	})
}

func (c *child) closeStdin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stdin != nil {
		_ = c.stdin.Close()
		c.stdin = nil
	}
}

// kill kills the process and its group. If the process has not started yet, kill prevents the
// start.
func (c *child) kill() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reaped {
		return
	}
	c.killed = true
	if c.proc != nil {
		killGroup(c.proc)
	}
}

// killForMemory takes the place of the kernel's OOM killer, so the process counts as having ended by itself.
func (c *child) killForMemory(reason error) {
	c.mu.Lock()
	if !c.reaped {
		c.outOfMemory = reason
		killGroup(c.proc)
	}
	c.mu.Unlock()
	c.await(releaseGrace)
}

// killedForMemory returns the reason that killForMemory was given, or nil.
func (c *child) killedForMemory() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.outOfMemory
}

// quit sends SIGQUIT to a hung process and waits for its end, but no longer than grace. A Go
// program then prints the stacks of its goroutines.
func (c *child) quit(grace time.Duration) {
	c.mu.Lock()
	if c.proc != nil && !c.reaped {
		askForStacks(c.proc.Pid)
	}
	c.mu.Unlock()
	c.await(grace)
}

// await waits until the process has ended, for at most the given time.
func (c *child) await(grace time.Duration) {
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-c.done:
	case <-timer.C:
	}
}

// end kills the process and waits for its end. If the process has not started yet, end prevents the
// start.
func (c *child) end() {
	c.kill()
	if c.ID() != "" {
		<-c.done
	}
}

// ending describes how the process ended. Call it only after done is closed.
func (c *child) ending() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := "ended"
	if c.state != nil {
		s = "ended: " + c.state.String()
	}
	switch {
	case c.outOfMemory != nil:
		s = "was killed: " + c.outOfMemory.Error()
	case c.limits.MemoryBytes == 0:
	case c.memory == nil:
		s += fmt.Sprintf("; limits.memory allows it %d MiB of data", c.limits.MemoryBytes>>20)
	case c.oomKilled:
		s += fmt.Sprintf("; it exceeded its memory limit of %d MiB (limits.memory)", c.limits.MemoryBytes>>20)
	}
	return s
}

// endedItself reports whether the process ended without being killed by the host. Call it
// only after done is closed.
func (c *child) endedItself() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.killed || c.state != nil && c.state.Exited()
}

// Wait implements runner.Runner.
func (c *child) Wait(context.Context) error {
	<-c.done
	return nil
}

// Kill implements runner.Runner.
func (c *child) Kill(context.Context) error {
	c.kill()
	return nil
}

// ID implements runner.Runner.
func (c *child) ID() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.proc == nil {
		return ""
	}
	return strconv.Itoa(c.proc.Pid)
}

// Name implements runner.Runner.
func (c *child) Name() string { return c.name }

// Stdout implements runner.Runner. The returned reader gives the handshake line. After that,
// its Read blocks until the process has closed its standard output.
func (c *child) Stdout() io.ReadCloser { return c.handshake }

// Stderr implements runner.Runner. The returned reader is empty, because the host reads
// standard error itself.
func (c *child) Stderr() io.ReadCloser { return io.NopCloser(strings.NewReader("")) }

// Diagnose implements runner.Runner. It returns nothing, because process.startError explains
// failed starts.
func (c *child) Diagnose(context.Context) string { return "" }

// PluginToHost implements runner.Runner. It accepts only a socket in the process's own
// directory, so that a plugin cannot redirect the host.
func (c *child) PluginToHost(network, addr string) (string, string, error) {
	if runtime.GOOS == "windows" {
		return network, addr, nil
	}
	if network != "unix" || filepath.Dir(addr) != c.socketDir {
		return "", "", fmt.Errorf("listens on %s %q; expected a unix socket in the directory named by %s", network, addr, plugin.EnvUnixSocketDir)
	}
	return network, addr, nil
}

// HostToPlugin implements runner.Runner.
func (c *child) HostToPlugin(network, addr string) (string, string, error) {
	return network, addr, nil
}
