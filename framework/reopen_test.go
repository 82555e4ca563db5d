package framework

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/fakeengine"
	"github.com/prometheus/client_golang/prometheus"
)

// The pace at which package supervisor opens replicas.
const (
	reopenMax, reopenResetAfter = 30 * time.Second, time.Minute
	opensAtOnce, slowOpen       = 8, 250 * time.Millisecond
)

// offline is a network without other nodes.
type offline struct{ closed chan struct{} }

func (offline) Dial(context.Context, engine.NodeID, engine.Plane, engine.GroupIdentity) (net.Conn, error) {
	return nil, errors.New("there is no other node")
}

func (offline) Listen(engine.Plane, engine.GroupIdentity) (engine.PeerListener, error) {
	return &offline{closed: make(chan struct{})}, nil
}

func (o *offline) Accept() (engine.PeerConn, error) {
	<-o.closed
	return nil, net.ErrClosed
}

func (o *offline) Close() error {
	close(o.closed)
	return nil
}

// failingEngine is an engine for tests of storage failures: its method "fail" stops it. After a
// restart it still has everything that it had stored.
type failingEngine struct {
	*fakeengine.Engine
	startTakes time.Duration

	state struct {
		sync.Mutex
		starts []time.Time
		refuse error         // each start returns this error
		panics bool          // each start panics
		err    error         // why the engine has stopped
		forgot bool          // the value of Status.Forgot after a failure
		hangs  chan struct{} // Close waits until this channel is closed, as for a storage call that hangs
		reads  int           // calls of ReadIndex
		gate   chan struct{} // ReadIndex waits until this channel is closed; nil for no wait
	}
}

// adder is a machine that answers each number with the sum so far.
type adder struct {
	fsm.Base
	sum byte
}

func (a *adder) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		a.sum += e.Data[0]
		results[i].Value = []byte{a.sum}
	}
	return nil
}

func number(n byte) []byte { return []byte{n} }

func total(r service.Receipt) byte { return r.Value[0] }

func newFailingEngine() *failingEngine {
	return &failingEngine{Engine: &fakeengine.Engine{Self: loneID}}
}

const loneID = engine.NodeID("00000000-0000-4000-8000-000000000001")

func (f *failingEngine) driver() engine.Driver {
	return engine.Driver{New: func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		time.Sleep(f.startTakes)
		s := &f.state
		s.Lock()
		defer s.Unlock()
		s.starts = append(s.starts, time.Now())
		if s.panics {
			panic("page 7 is already freed")
		}
		if s.refuse != nil {
			return nil, s.refuse
		}
		s.err = nil
		if _, err := f.Engine.Driver().New(ctx, c); err != nil {
			return nil, err
		}
		return f, nil
	}}
}

// fail stops the engine. The outcome of uncommitted proposals is unknown.
func (f *failingEngine) fail(err error) {
	f.state.Lock()
	f.state.err = err
	f.state.Unlock()
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Closed = true
	for _, p := range f.Held {
		f.Host.Resolve([]engine.Outcome{{Ref: p.Ref, Err: engine.ErrMaybe}})
	}
	f.Held, f.Holding = nil, false
	f.NotifyChanged()
}

func (f *failingEngine) Status() engine.Status {
	s := f.Engine.Status()
	f.state.Lock()
	defer f.state.Unlock()
	if f.state.err != nil {
		s.Role, s.Leader, s.Err, s.Forgot = engine.RoleStopped, "", f.state.err, f.state.forgot
	}
	return s
}

// holdReads makes reads wait until the returned channel is closed.
func (f *failingEngine) holdReads() chan struct{} {
	f.state.Lock()
	defer f.state.Unlock()
	f.state.gate = make(chan struct{})
	return f.state.gate
}

func (f *failingEngine) reads() int {
	f.state.Lock()
	defer f.state.Unlock()
	return f.state.reads
}

func (f *failingEngine) ReadIndex(ctx context.Context) (engine.Position, error) {
	f.state.Lock()
	f.state.reads++
	gate := f.state.gate
	f.state.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return f.Engine.ReadIndex(ctx)
}

func (f *failingEngine) ReadIndexAsync(done func(engine.Position, error)) {
	go func() { done(f.ReadIndex(context.Background())) }()
}

func (f *failingEngine) Close(ctx context.Context) error {
	f.state.Lock()
	hangs := f.state.hangs
	f.state.Unlock()
	if hangs != nil {
		select {
		case <-hangs:
		case <-ctx.Done():
			return fmt.Errorf("a storage call has not returned: %w", ctx.Err())
		}
	}
	return f.Engine.Close(ctx)
}

func (f *failingEngine) starts() []time.Time {
	f.state.Lock()
	defer f.state.Unlock()
	return slices.Clone(f.state.starts)
}

// loneNode runs a single node in a synctest bubble, with one engine for each group.
func loneNode(t *testing.T, dir string, engines map[string]*failingEngine) *Node {
	t.Helper()
	c := NodeConfig{
		ID: loneID, Name: "n1", DataDir: dir, Streams: offline{}, Engines: map[string]engine.Driver{},
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return new(adder), nil }, nil
		},
		Metrics: prometheus.NewRegistry(),
	}
	for name, e := range engines {
		c.Engines[name] = e.driver()
	}
	n, err := OpenNode(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// unopenedNode has all parts of a node, but nothing runs in it.
func unopenedNode(t *testing.T) *Node {
	n := newNode(t.Context(), &NodeConfig{Name: "n1", Streams: offline{}, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(n.peerCalls.Peers.Close)
	return n
}

func closeNode(t *testing.T, n *Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		t.Error(err)
	}
}

// host creates a group on the node. The group and its engine have the same name.
func host(n *Node, id byte, name string, others ...engine.NodeID) {
	spec := service.GroupSpec{Name: name, Engine: name, Machine: "builtin:sum", Replicas: 1}
	startReplica(n, datadir.Record{
		Group:    service.GroupInfo{GroupSpec: spec.WithDefaults(), ID: engine.UUID{id}, Placed: append(others, n.cfg.ID)},
		Founders: []engine.NodeID{n.cfg.ID},
	})
	synctest.Wait()
}

// startReplica does what the reconciler does for a new replica.
func startReplica(n *Node, record datadir.Record) {
	if err := n.dir.WriteGroup(record); err != nil {
		panic(err)
	}
	n.replicas.Start(record)
}

// gathered returns how many metrics the node has.
func gathered(t *testing.T, n *Node) (count int) {
	t.Helper()
	families, err := n.cfg.Metrics.(*prometheus.Registry).Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		count += len(f.Metric)
	}
	return count
}

func statusNow(t *testing.T, n *Node, group string) service.GroupStatus {
	t.Helper()
	gs, err := n.GroupStatus(t.Context(), group)
	if err != nil {
		t.Fatal(err)
	}
	return gs
}

var errNoSpace = errors.New("storage failed: write segment-3: no space left on device")

// A replica whose storage has failed is closed and reopened, with everything that was
// acknowledged. Waiting callers learn that their commands may have happened.
func TestReplicaIsReopenedAfterStorageFailure(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes")
		if _, err := n.Propose(t.Context(), "notes", service.Command{Data: number(5)}); err != nil {
			t.Fatal(err)
		}
		metrics := gathered(t, n)
		e.Hold()
		told := make(chan error, 1)
		go func() {
			_, err := n.Propose(t.Context(), "notes", service.Command{Data: number(100)})
			told <- err
		}()
		synctest.Wait()
		e.fail(errNoSpace)
		synctest.Wait()
		if err := <-told; engine.HappenedOf(err) != engine.Maybe {
			t.Errorf("a command in flight: %v", err)
		}
		gs := statusNow(t, n, "notes")
		if r := gs.Replicas[0]; r.Role != "stopped" || r.Retry == nil || r.Retry.Tries != 1 || r.Retry.In <= 0 || r.Suffrage != "voter" || r.Number != 1 {
			t.Errorf("while the replica is down: %+v, retry %+v", r, r.Retry)
		}
		all := strings.Join(gs.Problems, "\n")
		if !strings.Contains(all, "no space left") || !strings.Contains(all, "automatically") || strings.Contains(all, "group recover") || strings.Contains(all, "group replace") {
			t.Errorf("problems while the replica is down:\n%s", all)
		}
		time.Sleep(n.cfg.Tick)
		synctest.Wait()
		if gs := statusNow(t, n, "notes"); len(gs.Problems) > 0 || gs.Replicas[0].Retry != nil {
			t.Errorf("the replica runs again, but the status has: %q, retry %+v", gs.Problems, gs.Replicas[0].Retry)
		}
		if r, err := n.Propose(t.Context(), "notes", service.Command{Data: number(2)}); err != nil || total(r) != 7 {
			t.Errorf("after the replica was reopened: %d, %v", total(r), err)
		}
		if got := len(e.starts()); got != 2 {
			t.Errorf("started %d times", got)
		}
		if now := gathered(t, n); metrics == 0 || now != metrics {
			t.Errorf("%d metrics before, %d now", metrics, now)
		}
	})
}

// The pause before each reopening doubles up to a maximum. It becomes short again only
// after the replica has run well for a while.
func TestReopenBacksOff(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes")
		failNow := func() (pause time.Duration) {
			began, before := time.Now(), len(e.starts())
			e.fail(errors.New("it cannot go on"))
			for len(e.starts()) == before {
				time.Sleep(n.cfg.Tick / 4)
				synctest.Wait()
			}
			return e.starts()[before].Sub(began)
		}
		first := n.cfg.Tick / 2
		for i, want := range []time.Duration{first, 2 * first, 4 * first, 8 * first, 16 * first, 32 * first, reopenMax, reopenMax} {
			if got := failNow(); got != want {
				t.Errorf("pause %d: %v, want %v", i, got, want)
			}
		}
		all := strings.Join(statusNow(t, n, "notes").Problems, "\n")
		if all != "" {
			t.Errorf("the replica runs, but the status has: %s", all)
		}
		time.Sleep(reopenResetAfter / 2)
		if got := failNow(); got != reopenMax {
			t.Errorf("after half a minute the pause is %v", got)
		}
		time.Sleep(reopenResetAfter)
		if got := failNow(); got != first {
			t.Errorf("after it ran well the pause is %v", got)
		}
	})
}

// After several failed tries, the status says what the operator can do.
func TestStatusSaysHowToReplaceFailedReplica(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		e.state.refuse = errors.New("the log is damaged")
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes", "other")
		time.Sleep(time.Minute)
		all := strings.Join(statusNow(t, n, "notes").Problems, "\n")
		if !strings.Contains(all, "the log is damaged") || !strings.Contains(all, "'diarchy group replace notes n1 n1'") {
			t.Errorf("problems: %s", all)
		}
	})
}

// An engine with a hanging storage call still uses its directory, so it must not be
// opened again. The node's other groups and Close are not affected.
func TestReplicaIsNotReopenedWhileACallHangs(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		hung, well := newFailingEngine(), newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"hung": hung, "well": well})
		host(n, 1, "hung")
		host(n, 2, "well")
		call := make(chan struct{})
		hung.state.hangs = call
		hung.fail(errNoSpace)
		time.Sleep(10 * time.Minute)
		if got := len(hung.starts()); got != 1 {
			t.Errorf("started %d times while a call hung", got)
		}
		if _, err := n.Propose(t.Context(), "well", service.Command{Data: number(1)}); err != nil {
			t.Errorf("another group: %v", err)
		}
		close(call)
		time.Sleep(time.Minute)
		if _, err := n.Propose(t.Context(), "hung", service.Command{Data: number(1)}); err != nil || len(hung.starts()) != 2 {
			t.Errorf("after the call has returned: %v, started %d times", err, len(hung.starts()))
		}
		call = make(chan struct{})
		hung.state.Lock()
		hung.state.hangs = call
		hung.state.Unlock()
		hung.fail(errNoSpace)
		time.Sleep(time.Minute)
		closeNode(t, n)
		close(call)
		time.Sleep(2 * replica.CloseAgain) // until the node has stopped waiting for the engine
	})
}

// A replica that has lost confirmed votes or entries must stay closed: if the node
// reopened it, it would seem healthy.
func TestReplicaThatForgotStaysClosed(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes", "other")
		e.state.forgot = true
		e.fail(errors.New("its disk was rolled back"))
		time.Sleep(time.Hour)
		all := strings.Join(statusNow(t, n, "notes").Problems, "\n")
		if len(e.starts()) != 1 || !strings.Contains(all, "rolled back") || !strings.Contains(all, "'diarchy group replace notes n1 n1'") || strings.Contains(all, "automatically") {
			t.Errorf("started %d times; problems:\n%s", len(e.starts()), all)
		}
	})
}

// A replica that was removed from the node must not be reopened, even if the next attempt
// to open it was already scheduled.
func TestDroppedReplicaStaysClosed(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes")
		e.fail(errNoSpace)
		synctest.Wait()
		n.replicas.Stop(t.Context(), n.replicas.Get(engine.UUID{1}))
		time.Sleep(time.Hour)
		if got := len(e.starts()); got != 1 {
			t.Errorf("started %d times", got)
		}
	})
}

// If a replica panics at its start, the node and its other groups continue. The replica
// is not started again, because parts of the first start may still run.
func TestPanicAtStartAffectsOnlyItsGroup(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		bad, well := newFailingEngine(), newFailingEngine()
		bad.state.panics = true
		n := loneNode(t, dir, map[string]*failingEngine{"bad": bad, "well": well})
		defer closeNode(t, n)
		host(n, 1, "bad", "other")
		host(n, 2, "well")
		time.Sleep(time.Hour)
		if _, err := n.Propose(t.Context(), "well", service.Command{Data: number(1)}); err != nil {
			t.Errorf("another group: %v", err)
		}
		all := strings.Join(statusNow(t, n, "bad").Problems, "\n")
		if len(bad.starts()) != 1 || !strings.Contains(all, "page 7 is already freed") || !strings.Contains(all, "'diarchy group replace bad n1 n1'") {
			t.Errorf("started %d times; problems:\n%s", len(bad.starts()), all)
		}
	})
}

// If a group's only replica can never start, requests fail at once with the reason,
// whether or not they may be forwarded.
func TestRequestsFailAtOnceIfNoReplicaCanStart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		e.state.refuse = engine.BeyondRepair(errors.New("the log is damaged"))
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes")
		time.Sleep(time.Minute)
		for _, stay := range []bool{true, false} {
			_, err := n.Propose(t.Context(), "notes", service.Command{Data: number(1), NoForward: stay})
			_, err2 := n.Query(t.Context(), "notes", service.ReadQuery{NoForward: stay})
			for _, err := range []error{err, err2} {
				if !errors.Is(err, engine.ErrGroupDown) || !strings.Contains(err.Error(), "the log is damaged") || engine.HappenedOf(err) != engine.No {
					t.Errorf("with NoForward %v: %v", stay, err)
				}
			}
		}
	})
}
