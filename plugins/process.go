package plugins

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-plugin"
	"github.com/hashicorp/go-plugin/runner"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/shebang"
	"github.com/diarchy/diarchy/plugins/fsmpb"
	"github.com/diarchy/diarchy/plugins/internal/wire"
)

const (
	// closeGrace is how long a process may take to end after its machine was closed.
	closeGrace = 2 * time.Second
	// deathGrace is how long the host waits for a process to end after its connection
	// broke, so that the exit status can explain the failure.
	deathGrace = 2 * time.Second
)

// A process is one plugin process with its machine, from start to end. A restart makes a
// new value of this type, because go-plugin's client can be started only once.
type process struct {
	host    *Host
	spec    Spec
	group   string
	sha256  string
	dir     string
	state   stateDirs // as they were at the start
	log     *slog.Logger
	child   *child
	client  *plugin.Client
	machine *wire.Client
	started time.Time
	// isReader: it only answers the queries of another process (readers.go).
	isReader atomic.Bool

	opened atomic.Pointer[fsm.Opened]
	// The exchanges "snapshots" and "pages" track WriteTo, which can run at the same time as another
	// call, and once for each kind. "calls" tracks all other calls, which never overlap.
	calls, snapshots, pages exchange
	hang                    atomic.Pointer[error] // set if the process was killed because it hung
	stopping                atomic.Bool
	stopOnce                sync.Once
}

// newProcess prepares a process. dir is the directory for its socket.
func newProcess(h *Host, s Spec, group string, program staged, dir string) *process {
	p := &process{host: h, spec: s, group: group, sha256: program.sha256, dir: dir}
	p.log = h.log.With("plugin", s.ID())
	if group != "" {
		p.log = p.log.With("group", group)
	}
	out := &output{log: p.log}
	p.child = newChild(s, program, dir, out, &h.oom)
	p.client = plugin.NewClient(&plugin.ClientConfig{
		HandshakeConfig: plugin.HandshakeConfig{
			MagicCookieKey:   fsmpb.CookieKey,
			MagicCookieValue: fsmpb.CookieValue,
		},
		VersionedPlugins: map[int]plugin.PluginSet{fsmpb.ProtocolVersion: {fsmpb.PluginName: dispenser{}}},
		RunnerFunc:       p.runner,
		AllowedProtocols: []plugin.Protocol{plugin.ProtocolGRPC},
		// Only a TCP port, as on Windows, needs TLS: every user of this computer could
		// reach it. A socket in dir can be reached only by this user, who could access
		// both processes anyway.
		AutoMTLS:         runtime.GOOS == "windows",
		SkipHostEnv:      true,
		StartTimeout:     timeoutFactorMax*h.options.StartTimeout + time.Minute, // p.start times out first
		UnixSocketConfig: &plugin.UnixSocketConfig{TempDir: dir},
		GRPCDialOptions:  wire.DialOptions(s.Limits.AnswerBytes),
		SyncStdout:       &lineWriter{take: out.stdout},
		SyncStderr:       &lineWriter{take: out.stderr},
		// go-plugin both returns and logs its errors. The log would only repeat the returned
		// errors, and would report the normal end of a process as an error.
		Logger: hclog.NewNullLogger(),
	})
	return p
}

func (p *process) runner(_ hclog.Logger, spec *exec.Cmd, _ string) (runner.Runner, error) {
	p.child.setEnv(spec.Env)
	return p.child, nil
}

// dispenser returns the bare gRPC connection. The method process.connect makes the machine
// from it.
type dispenser struct{ plugin.NetRPCUnsupportedPlugin }

func (dispenser) GRPCServer(*plugin.GRPCBroker, *grpc.Server) error { return errors.ErrUnsupported }
func (dispenser) GRPCClient(_ context.Context, _ *plugin.GRPCBroker, conn *grpc.ClientConn) (any, error) {
	return conn, nil
}

// start waits for its turn, starts the process and connects to it. After an error nothing is left running.
func (p *process) start(ctx context.Context, state stateDirs) (err error) {
	p.state = state
	if err := p.confine(); err != nil {
		p.stop(false)
		return &Error{Plugin: p.spec.ID(), Err: err}
	}
	cancelled := p.host.starts.run(ctx, p.spec.ID()+" "+p.sha256, func(timeout time.Duration) { err = p.startWithin(ctx, timeout) })
	if cancelled != nil {
		p.stop(false)
		return &Error{Plugin: p.spec.ID(), Path: p.spec.Path, Err: fmt.Errorf("the start was cancelled before its turn: %w", cancelled)}
	}
	return err
}

func (p *process) startWithin(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, p.child.kill)
	defer stop()
	p.started = time.Now()
	err := p.connect(ctx)
	if err == nil {
		err = p.child.limit(true) // set the limits again: see limits_linux.go
	}
	if err == nil && stop() {
		what := "plugin started"
		if p.isReader.Load() {
			what = "process for queries started"
		}
		p.log.Info(what, "pid", p.child.ID(), "sha256", p.sha256)
		go p.watch()
		return nil
	}
	if p.stopping.Swap(true) {
		err = errHostClosed
	}
	p.child.end()
	err = p.startError(ctx, err, timeout)
	p.stop(false)
	return &Error{Plugin: p.spec.ID(), Path: p.spec.Path, Err: err}
}

func (p *process) connect(ctx context.Context) error {
	protocol, err := p.client.Client()
	if err != nil {
		return err
	}
	raw, err := protocol.Dispense(fsmpb.PluginName)
	if err != nil {
		return err
	}
	conn, ok := raw.(*grpc.ClientConn)
	if !ok {
		return fmt.Errorf("go-plugin dispensed %T", raw)
	}
	p.machine, err = wire.NewClient(ctx, conn, p.explain)
	if err == nil && !p.host.options.GRPCOnly {
		p.machine.UseLane(p.dialLane, p.spec.Limits.AnswerBytes)
	}
	return err
}

func (p *process) dialLane(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(p.dir, wire.LaneName))
}

// startError explains in one line why a start failed. It uses the error of exec, the
// first line of output, and how the process ended.
func (p *process) startError(ctx context.Context, err error, timeout time.Duration) error {
	c := p.child
	c.mu.Lock()
	failed, first := c.failed, c.first
	c.mu.Unlock()
	core, app, _ := strings.Cut(first, "|")
	app, _, _ = strings.Cut(app, "|")
	switch {
	case errors.Is(err, errHostClosed):
		return fmt.Errorf("the start was cancelled: %w", err)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("no handshake within the start timeout of %s; it was killed%s", timeout, p.quoted())
	case ctx.Err() != nil || errors.Is(failed, errNotStarted):
		return fmt.Errorf("the start was cancelled: %w", errors.Join(context.Cause(ctx), failed))
	case failed != nil:
		return failed
	case c.killedForMemory() != nil:
		return fmt.Errorf("it was killed: %w", c.killedForMemory())
	case first == "" && c.endedItself():
		return p.endedEarly()
	case first == "":
		return fmt.Errorf("it closed its standard output before the handshake; it was killed%s", p.quoted())
	case core != strconv.Itoa(plugin.CoreProtocolVersion) || app == "":
		return fmt.Errorf("its first line of output is %q, not a handshake; a Diarchy plugin %s, and prints nothing before that", clip(first, quoteBytes), p.howItServes())
	case app != strconv.Itoa(fsmpb.ProtocolVersion):
		return fmt.Errorf("it speaks version %s of the plugin protocol, but this node speaks version %d; build it with the SDK of this release", clip(app, quoteBytes), fsmpb.ProtocolVersion)
	}
	return fmt.Errorf("%s%s", oneLine(err), p.quoted())
}

// endedEarly explains the end of a process before its handshake. What the process has said comes
// first, because that is the cause.
func (p *process) endedEarly() error {
	words, end := p.child.output.lastOutput(), "it sent no handshake and "+p.child.ending()
	switch {
	case words == "":
		return fmt.Errorf("it is not a Diarchy plugin, which %s: %s", p.howItServes(), end)
	case p.isScript():
		return fmt.Errorf("%s (its last output); %s", words, end)
	}
	return fmt.Errorf("%s (its last output); %s, so it has failed or is not a Diarchy plugin", words, end)
}

func (p *process) isScript() bool { return shebang.Of(p.child.staged.path).Interpreter != "" }

// howItServes says what a plugin must do, in the terms of its language.
func (p *process) howItServes() string {
	if p.isScript() {
		return "comes from 'diarchy plugin build' or follows docs/reference/plugin-protocol.md"
	}
	return "calls sdk.Serve"
}

// exit describes how the process ended, with its last output.
func (p *process) exit() string { return p.child.ending() + p.quoted() }

// quoted returns the process's last output, to be added to an error text.
func (p *process) quoted() string {
	if words := p.child.output.lastOutput(); words != "" {
		return "; its last output: " + words
	}
	return ""
}

func oneLine(err error) string {
	return strings.Join(strings.Fields(fmt.Sprint(err)), " ")
}

// explain returns the reason why the machine is lost. If the connection broke, the process
// is probably ending, and explain waits until it has ended. A process that does not end is
// killed.
func (p *process) explain(cause error) error {
	who := fmt.Sprintf("plugin %s (pid %s)", p.spec.ID(), p.child.ID())
	if status.Code(cause) == codes.Unavailable { // the connection broke, perhaps because the process ended
		p.child.await(deathGrace)
	}
	select {
	case <-p.child.done:
	default:
		p.stopping.Store(true)
		p.child.end()
	}
	if hang := p.hang.Load(); hang != nil {
		return fmt.Errorf("%s was killed: %w", who, *hang)
	}
	if _, threw := errors.AsType[*fsm.Crash](cause); threw { // also if the process has ended itself since
		return fmt.Errorf("%s has thrown: %w", who, cause)
	}
	if reason := p.child.killedForMemory(); reason != nil {
		return fmt.Errorf("%s was killed: %w", who, reason)
	}
	if p.child.endedItself() {
		return fmt.Errorf("%s %s", who, p.exit())
	}
	p.log.Error("plugin killed", "pid", p.child.ID(), "because", cause)
	return fmt.Errorf("%s was killed: %w", who, cause)
}

// stop ends the process and frees its resources. If the machine was closed, the process
// first gets time to end by itself.
func (p *process) stop(closed bool) {
	p.stopping.Store(true)
	p.stopOnce.Do(func() {
		p.child.closeStdin()
		if closed {
			p.child.await(closeGrace)
		}
		p.child.end()
		p.client.Kill()
		if p.child.memory != nil {
			if err := p.child.memory.close(); err != nil {
				p.log.Warn("the plugin's control group could not be removed", "err", err)
			}
		}
		_ = os.RemoveAll(p.dir)
		if program := p.child.staged; program.given {
			p.host.releaseCopy(program)
		}
		p.host.unregister(p)
	})
}
