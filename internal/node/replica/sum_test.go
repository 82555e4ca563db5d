package replica

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/testkit/fakeengine"
)

// sumMachine adds numbers. A command of 8 bytes is a number, and its result is the sum.
// The command "no" is refused, and "big" has a result of 1,000 bytes.
type sumMachine struct {
	fsm.Base
	shared *sumShared
	mu     sync.Mutex
	sum    uint64
	seen   []uint64
	closed bool
}

// sumShared is the state that all machines of one replica share.
type sumShared struct {
	mu          sync.Mutex
	made        int
	closed      int
	dieAt       map[uint64]int          // how many times the machine dies, by command number
	dieWith     error                   // is added to the error of those deaths
	hang        map[string]*blockedCall // the blocked call of each method
	ticks       bool
	ignoresTime bool
	ticked      []int64 // times of the ticks
	due         func(e fsm.Entry) int64
	overdue     bool // a deadline stays due after each tick
	dieAtTicks  bool // the machine dies at every tick
	durable     bool
	stored      *sumMachine // what a durable machine has on disk
	host        []byte
	hosts       []engine.Position // positions that a durable machine was told to store
	factoryErr  error
	restoreErr  error
	restorePart bool // Restore does not read to the end
	batches     []fsm.Batch
	restored    fsm.SnapshotInfo // of the latest Restore
	violations  []string         // calls that the host must not make
	lost        chan struct{}
	examples    fsm.Examples
	noSnapshots bool // Snapshot is not supported
	// The number that the function "wrong" returns is added to the result of a command. The
	// number "wrongState" is added to the digest of the state.
	wrong      func(number uint64) uint64
	wrongState uint64
	extra      uint64 // added to the sum with every command
	digest     bool
	double     bool   // this version adds every number twice
	version    string // "" means "1"
}

// blockedCall blocks one call to the machine.
type blockedCall struct {
	entered        chan struct{} // capacity 1
	released       chan struct{}
	ignoresContext bool // the call ignores its context and Close
}

func newSumShared() *sumShared {
	return &sumShared{dieAt: map[uint64]int{}, hang: map[string]*blockedCall{}}
}

// block makes the next calls of a method hang until the returned function is called. The
// returned channel gets a value when a call hangs.
func (s *sumShared) block(method string, ignoresContext bool) (entered <-chan struct{}, unblock func()) {
	h := &blockedCall{entered: make(chan struct{}, 1), released: make(chan struct{}), ignoresContext: ignoresContext}
	s.mu.Lock()
	s.hang[method] = h
	s.mu.Unlock()
	return h.entered, func() {
		s.mu.Lock()
		if s.hang[method] == h {
			delete(s.hang, method)
		}
		s.mu.Unlock()
		close(h.released)
	}
}

func (s *sumShared) enter(ctx context.Context, method string) error {
	s.mu.Lock()
	h := s.hang[method]
	s.mu.Unlock()
	if h == nil {
		return nil
	}
	select {
	case h.entered <- struct{}{}:
	default:
	}
	if h.ignoresContext {
		<-h.released
		return nil
	}
	select {
	case <-h.released:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

func (s *sumShared) machines() (made, closed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.made, s.closed
}

func (s *sumShared) factory(context.Context) (fsm.Machine, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.factoryErr != nil {
		return nil, s.factoryErr
	}
	s.made++
	if s.durable && s.stored != nil {
		return &sumMachine{shared: s, sum: s.stored.sum, seen: slices.Clone(s.stored.seen)}, nil
	}
	return &sumMachine{shared: s}, nil
}

func (m *sumMachine) Open(ctx context.Context) (fsm.Opened, error) {
	if err := m.shared.enter(ctx, "open"); err != nil {
		return fsm.Opened{}, err
	}
	m.shared.mu.Lock()
	defer m.shared.mu.Unlock()
	return fsm.Opened{Name: "sum", Version: cmp.Or(m.shared.version, "1"), Host: m.shared.host, Lost: m.shared.lost, Commands: m.shared.examples,
		Capabilities: fsm.Capabilities{Ticks: m.shared.ticks, QueriesIgnoreTime: m.shared.ignoresTime, Durable: m.shared.durable, Digest: m.shared.digest}}, nil
}

func (m *sumMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.shared.enter(ctx, "apply"); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.shared
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := b
	kept.Entries = slices.Clone(b.Entries)
	s.batches = append(s.batches, kept)
	if len(b.Entries) == 0 {
		if s.dieAtTicks {
			return errors.New("time is up")
		}
		s.ticked = append(s.ticked, b.Time)
		if s.overdue {
			results[0].Due = 1
		}
	}
	for i, e := range b.Entries {
		die := s.dieAt[e.Index] > 0
		s.dieAt[e.Index]--
		if die {
			return errors.Join(errors.New("told to die"), s.dieWith)
		}
		m.seen = append(m.seen, e.Index)
		switch string(e.Data) {
		case "no":
			results[i].Err = "refused"
		case "big":
			results[i].Value = make([]byte, 1000)
		default:
			if len(e.Data) == 8 {
				m.sum += binary.LittleEndian.Uint64(e.Data) + s.extra
				if s.double {
					m.sum += binary.LittleEndian.Uint64(e.Data)
				}
			}
			answer := m.sum
			if s.wrong != nil {
				answer += s.wrong(e.Index)
			}
			results[i].Value = binary.LittleEndian.AppendUint64(nil, answer)
		}
		if s.due != nil {
			results[i].Due = s.due(e)
		}
	}
	m.store(b.Host)
	return nil
}

func (m *sumMachine) Digest(context.Context) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.shared.mu.Lock()
	defer m.shared.mu.Unlock()
	return binary.LittleEndian.AppendUint64(nil, m.sum+m.shared.wrongState), nil
}

// store is called with m.mu and m.shared.mu held.
func (m *sumMachine) store(host []byte) {
	s := m.shared
	r, ok := codec.ReadHostRecord(host)
	if !s.durable || !ok { // a machine that is only tried out must not change the shared disk
		return
	}
	s.stored = &sumMachine{sum: m.sum, seen: slices.Clone(m.seen)}
	s.host = bytes.Clone(host)
	s.hosts = append(s.hosts, r.At)
}

func (m *sumMachine) Query(ctx context.Context, _ fsm.Query) ([]byte, error) {
	m.mu.Lock()
	sum, closed := m.sum, m.closed
	m.mu.Unlock()
	if closed {
		m.shared.mu.Lock()
		m.shared.violations = append(m.shared.violations, "Query after Close")
		m.shared.mu.Unlock()
	}
	if err := m.shared.enter(ctx, "query"); err != nil {
		return nil, err
	}
	return binary.LittleEndian.AppendUint64(nil, sum), nil
}

type sumSnapshot struct {
	sum    uint64
	shared *sumShared
}

func (s sumSnapshot) WriteTo(w io.Writer) (int64, error) {
	if s.shared != nil {
		if err := s.shared.enter(context.Background(), "write"); err != nil {
			return 0, err
		}
	}
	n, err := w.Write(binary.LittleEndian.AppendUint64(nil, s.sum))
	return int64(n), err
}
func (sumSnapshot) Release() {}

func (m *sumMachine) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if m.shared.noSnapshots {
		return nil, fsm.ErrUnsupported
	}
	if err := m.shared.enter(ctx, "snapshot"); err != nil {
		return nil, err
	}
	return sumSnapshot{m.sum, m.shared}, nil
}

func (m *sumMachine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if err := m.shared.enter(ctx, "restore"); err != nil {
		return err
	}
	m.shared.mu.Lock()
	defer m.shared.mu.Unlock()
	if m.shared.restoreErr != nil {
		return m.shared.restoreErr
	}
	if m.shared.restorePart {
		_, err := io.ReadFull(r, make([]byte, 4))
		return err
	}
	b, err := io.ReadAll(r)
	if err != nil || len(b) != 8 {
		return errors.Join(err, errors.New("not a sum"))
	}
	m.sum, m.seen = binary.LittleEndian.Uint64(b), nil
	m.shared.restored = info
	m.store(info.Host)
	return nil
}

func (m *sumMachine) Close() error {
	m.mu.Lock()
	again := m.closed
	m.closed = true
	m.mu.Unlock()
	m.shared.mu.Lock()
	defer m.shared.mu.Unlock()
	m.shared.closed++
	if again {
		m.shared.violations = append(m.shared.violations, "Close after Close")
	}
	return nil
}

// rig is one replica with a fake engine.
type rig struct {
	t      testing.TB
	engine *fakeengine.Engine
	shared *sumShared
	cfg    GroupConfig
	g      *Group
	live   *atomic.Pointer[Group] // the same as g, for other goroutines
}

func newRig(t testing.TB, set func(*rig)) *rig {
	r := &rig{t: t, engine: &fakeengine.Engine{}, shared: newSumShared(), live: new(atomic.Pointer[Group])}
	r.cfg = GroupConfig{
		Identity: engine.GroupIdentity{ID: engine.UUID{1}, Name: "g"}, Self: "self", Dir: t.TempDir(),
		Engine: r.engine.Driver(), Machine: r.shared.factory,
	}
	if set != nil {
		set(r)
	}
	r.open()
	t.Cleanup(func() {
		r.close()
		for _, a := range r.shared.violations {
			t.Error(a)
		}
	})
	return r
}

func (r *rig) open() {
	r.t.Helper()
	g, err := OpenGroup(context.Background(), r.cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	r.g = g
	r.live.Store(g)
}

func (r *rig) close() {
	if err := r.g.Close(context.Background()); err != nil {
		r.t.Error(err)
	}
}

func (r *rig) restore(ctx context.Context, hash [32]byte) error {
	_, err := r.g.RestoreStaged(ctx, hash, false)
	return err
}

// try runs a Trial without options.
func (r *rig) try(machine string, at uint64) error {
	_, _, err := Trial{Machine: machine, At: at}.Run(r.t.Context(), r.g)
	return err
}

func num(n uint64) []byte { return binary.LittleEndian.AppendUint64(nil, n) }

// waitTimeout is the time limit for every wait.
const waitTimeout = 20 * time.Second

func waitContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), waitTimeout)
}

func (r *rig) add(n uint64, s service.Session) (service.Receipt, error) {
	ctx, cancel := waitContext()
	defer cancel()
	return r.g.Propose(ctx, service.Command{Data: num(n), Session: s})
}

func (r *rig) mustAdd(n uint64, s service.Session) service.Receipt {
	r.t.Helper()
	rec, err := r.add(n, s)
	if err != nil {
		r.t.Fatal(err)
	}
	return rec
}

func (r *rig) session(b byte) service.SessionID {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	if err := r.g.OpenSession(ctx, service.SessionID{b}, service.SessionOptions{}); err != nil {
		r.t.Fatal(err)
	}
	return service.SessionID{b}
}

func (r *rig) sum() uint64 {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	for {
		changed := r.g.Changed()
		a, err := r.g.Query(ctx, service.ReadQuery{})
		if err == nil {
			return binary.LittleEndian.Uint64(a.Value)
		}
		if !errors.Is(err, engine.ErrMachineDown) || ctx.Err() != nil {
			r.t.Fatal(err)
		}
		<-changed
	}
}

// until waits until f returns true, and calls f again after each change.
func (r *rig) until(what string, f func() bool) {
	r.t.Helper()
	for end := time.Now().Add(waitTimeout); ; {
		changed := r.g.Changed()
		if f() {
			return
		}
		if time.Now().After(end) {
			r.t.Fatalf("timeout while waiting until %s; %+v", what, r.g.Status())
		}
		select {
		case <-changed:
		case <-time.After(time.Millisecond):
		}
	}
}

// finishes fails the test if f does not return in time.
func finishes(t testing.TB, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	select {
	case <-done:
	case <-time.After(waitTimeout):
		t.Fatalf("%s does not return", what)
	}
}
