package plugins

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/plugins/internal/wire"
)

// An Attacher connects to a plugin that somebody else has started, usually under a debugger. Nothing
// checks that program, isolates its process or limits the time of its calls, so an Attacher is not for
// production. Its methods are safe for concurrent use.
type Attacher struct {
	// Waiting, if set, is called whenever a factory begins to wait for a process. Set it before that.
	Waiting func()

	socket string
	busy   atomic.Bool // a machine is attached, or a factory waits for one
}

// attachEvery is how often an Attacher looks for the plugin.
const attachEvery = 50 * time.Millisecond

// NewAttacher returns an Attacher for the socket that the plugin gets in fsmpb.DebugSocketKey. The
// socket need not exist yet, but its directory must.
func NewAttacher(socket string) (*Attacher, error) {
	socket, err := filepath.Abs(socket)
	if err != nil {
		return nil, err
	}
	if len(socket) > socketPathMax() {
		return nil, fmt.Errorf("the path %s has %d bytes, but that of a socket may have %d: choose a shorter one", socket, len(socket), socketPathMax())
	}
	if _, err := os.Stat(filepath.Dir(socket)); err != nil {
		return nil, fmt.Errorf("the directory of the socket: %w", err)
	}
	a := &Attacher{socket: socket}
	if err := a.check(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return a, nil
}

// Socket returns the socket's absolute path.
func (a *Attacher) Socket() string { return a.socket }

func (a *Attacher) check() error {
	switch info, err := os.Lstat(a.socket); {
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return fmt.Errorf("%s exists and is no socket: choose a new path, on which the plugin will listen", a.socket)
	case !ownedByUs(info): // that user would get the group's data
		return fmt.Errorf("the socket %s belongs to another user: choose a path in a directory of your own", a.socket)
	}
	return nil
}

// Factory returns a factory that waits for the plugin until its context ends. After a machine is
// closed, the next one waits for a new process. A process serves only one machine, so further machines
// at the same time, such as one on which a backup is tried, come from the factory "others".
func (a *Attacher) Factory(others fsm.Factory) fsm.Factory {
	return func(ctx context.Context) (fsm.Machine, error) {
		if a.busy.Swap(true) {
			return others(ctx)
		}
		if a.Waiting != nil {
			a.Waiting()
		}
		m, err := a.attach(ctx)
		if err != nil {
			a.busy.Store(false)
			return nil, fmt.Errorf("attach to the plugin at %s: %w", a.socket, err)
		}
		return m, nil
	}
}

func (a *Attacher) attach(ctx context.Context) (*attached, error) {
	conn, err := a.dial(ctx)
	if err != nil {
		return nil, err
	}
	_ = os.Remove(a.socket) // so that no other host opens the same machine
	link := &link{Conn: conn, ended: make(chan struct{})}
	// Connecting has no time limit either: the debugger may stop the process at any moment.
	patient := grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 365 * 24 * time.Hour})
	rpc, err := grpc.NewClient("passthrough:plugin", append(wire.DialOptions(0),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(link.take), patient)...)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	m := &attached{ended: link.ended, since: time.Now()}
	if m.Client, err = wire.NewClient(ctx, rpc, explainDetached); err != nil {
		_, _ = rpc.Close(), link.Close()
		return nil, err
	}
	m.detach = sync.OnceFunc(func() {
		_ = rpc.Close()
		a.busy.Store(false)
	})
	return m, nil
}

// dial waits until a process listens. A socket that refuses is left from a process that was killed.
func (a *Attacher) dial(ctx context.Context) (net.Conn, error) {
	for {
		if err := a.check(); err == nil {
			if conn, err := new(net.Dialer).DialContext(ctx, "unix", a.socket); err == nil {
				return conn, nil
			}
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if !notify.Sleep(ctx, attachEvery) {
			return nil, context.Cause(ctx)
		}
	}
}

// A link is the only connection to an attached plugin. Its end stands for the end of the process.
type link struct {
	net.Conn
	taken   atomic.Bool
	closing sync.Once
	ended   chan struct{}
}

// take is gRPC's dialer. It refuses to reconnect, because a new process would lack the state.
func (l *link) take(context.Context, string) (net.Conn, error) {
	if l.taken.Swap(true) {
		return nil, fsm.ErrDetached
	}
	return l, nil
}

// Close is also called by gRPC when the connection breaks.
func (l *link) Close() error {
	l.closing.Do(func() { close(l.ended) })
	return l.Conn.Close()
}

func explainDetached(cause error) error {
	if status.Code(cause) == codes.Unavailable {
		return fsm.ErrDetached
	}
	return cause
}

// attached is the machine of an Attacher.
type attached struct {
	*wire.Client
	ended  <-chan struct{}
	since  time.Time
	detach func()
}

// Open implements fsm.Machine. The process's id and checksum are unknown.
func (m *attached) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Client.Open(ctx)
	if err == nil {
		o.Lost, o.Process = m.ended, &fsm.Process{Started: m.since}
	}
	return o, err
}

// Close implements fsm.Machine. The plugin then ends by itself, as soon as its debugger lets it run.
func (m *attached) Close() error {
	defer m.detach()
	select {
	case <-m.ended:
		_ = m.Client.Close() // can only report that the process has ended
		return nil
	default:
		return m.Client.Close()
	}
}
