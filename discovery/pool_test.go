package discovery

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	// A probe that is under way outlives memberlist's Shutdown, until its own timeout.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// fast returns timing for tests: a killed node is detected within about a second.
func fast() Timing {
	return Timing{
		ProbeInterval: 200 * time.Millisecond, ProbeTimeout: 150 * time.Millisecond, SuspicionMult: 3,
		GossipInterval: 20 * time.Millisecond, PushPullInterval: 400 * time.Millisecond,
		GossipToTheDead: time.Minute, StreamTimeout: 2 * time.Second,
		JoinMin: 50 * time.Millisecond, JoinMax: 400 * time.Millisecond, JoinSteady: 500 * time.Millisecond,
		FailedKept: time.Hour, LeftKept: time.Hour,
	}
}

func newID() engine.NodeID {
	var u engine.UUID
	rand.Read(u[:])
	return engine.NodeID(u.String())
}

// config returns the settings of a node that listens on loopback and joins the given pools.
func config(name string, join ...*Pool) Config {
	c := Config{Name: name, ID: newID(), Bind: "127.0.0.1:0", PeerAddr: ":7950", ClientAddr: "127.0.0.1:7960", Version: "test", Timing: fast()}
	for _, p := range join {
		c.Join = append(c.Join, p.gossipAddr())
	}
	return c
}

// patient is config for a test that a busy computer must not disturb with a false failure of a
// node, or with an exchange that times out.
func patient(name string, join ...*Pool) Config {
	c := config(name, join...)
	c.Timing.SuspicionMult, c.Timing.StreamTimeout = 25, 30*time.Second
	return c
}

func (p *Pool) gossipAddr() string { return p.members.self.addr.String() }

func start(t *testing.T, c Config) *Pool {
	t.Helper()
	p, err := Start(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// shows waits until the given function returns true. The function also returns the current
// state, for the failure message.
func shows(t *testing.T, what string, ok func() (bool, string)) {
	t.Helper()
	eventually.NoError(t, what, func() error {
		if is, state := ok(); !is {
			return errors.New(state)
		}
		return nil
	})
}

// view returns a pool's members as "name=status", sorted.
func view(p *Pool) string {
	var out []string
	for _, m := range p.Members() {
		out = append(out, m.Name+"="+m.Status.String())
	}
	return strings.Join(out, " ")
}

func sees(t *testing.T, p *Pool, want string) {
	t.Helper()
	shows(t, p.cfg.Name+" sees "+want, func() (bool, string) { v := view(p); return v == want, v })
}

func member(t *testing.T, p *Pool, name string) Member {
	t.Helper()
	all := p.Members()
	i := slices.IndexFunc(all, func(m Member) bool { return m.Name == name })
	if i < 0 {
		t.Fatalf("%s does not know %s: %v", p.cfg.Name, name, view(p))
	}
	return all[i]
}

func hasConflict(t *testing.T, p *Pool, kind ConflictKind, inText ...string) {
	t.Helper()
	shows(t, fmt.Sprintf("%s has a conflict of kind %s with %q", p.cfg.Name, kind, inText), func() (bool, string) {
		all := p.Conflicts()
		return slices.ContainsFunc(all, func(c Conflict) bool {
			if c.Kind != kind {
				return false
			}
			for _, s := range inText {
				if !strings.Contains(c.Text, s) {
					return false
				}
			}
			return true
		}), fmt.Sprintf("%+v", all)
	})
}

func TestThreeNodesMeetOneCrashesOneLeaves(t *testing.T) {
	a := start(t, config("n1"))
	b := start(t, config("n2", a))
	c := start(t, config("n3", b))
	for _, p := range []*Pool{a, b, c} {
		sees(t, p, "n1=alive n2=alive n3=alive")
		shows(t, "joined", func() (bool, string) { s := p.JoinStatus(); return s.Joined && s.Rounds > 0, fmt.Sprintf("%+v", s) })
	}
	m := member(t, a, "n3")
	if m.ID != c.cfg.ID || m.GossipAddr != c.gossipAddr() || m.PeerAddr != "127.0.0.1:7950" || m.ClientAddr != "127.0.0.1:7960" || m.Version != "test" || m.Self {
		t.Errorf("n1 has of n3: %+v", m)
	}
	if addr, ok := a.PeerAddr(c.cfg.ID); !ok || addr != "127.0.0.1:7950" {
		t.Errorf("PeerAddr(n3) = %q, %v", addr, ok)
	}
	if _, ok := a.PeerAddr(newID()); ok {
		t.Error("PeerAddr knows a node that is not there")
	}

	changed := a.Changed()
	c.Close() // like a crash: nobody is notified
	<-changed
	sees(t, a, "n1=alive n2=alive n3=failed")
	sees(t, b, "n1=alive n2=alive n3=failed")

	if err := b.Leave(context.Background()); err != nil {
		t.Fatal(err)
	}
	if err := b.Leave(context.Background()); err != nil {
		t.Errorf("a second Leave: %v", err)
	}
	sees(t, a, "n1=alive n2=left n3=failed")
	if addr, ok := a.PeerAddr(b.cfg.ID); ok {
		t.Errorf("PeerAddr of a node that left is %q", addr)
	}
	b.Close()
	if err := b.Leave(context.Background()); !errors.Is(err, engine.ErrStopped) {
		t.Errorf("Leave after Close: %v", err)
	}
	if _, err := b.Join(context.Background(), []string{a.gossipAddr()}); !errors.Is(err, engine.ErrStopped) {
		t.Errorf("Join after Leave: %v", err)
	}

	back := b.cfg
	back.Join = []string{a.gossipAddr()}
	start(t, back)
	sees(t, a, "n1=alive n2=alive n3=failed") // n2 had left, and can join again
}

func TestForceLeave(t *testing.T) {
	a := start(t, patient("n1"))
	b := start(t, patient("n2", a))
	c := start(t, patient("n3", a))
	sees(t, a, "n1=alive n2=alive n3=alive")
	sees(t, b, "n1=alive n2=alive n3=alive")
	for who, want := range map[string]*engine.Error{"n3": engine.ErrConflict, "n1": engine.ErrConflict, "nobody": engine.ErrNoSuchNode} {
		if err := a.ForceLeave(context.Background(), who); !errors.Is(err, want) {
			t.Errorf("ForceLeave(%s) = %v, expected %s", who, err, want.Code)
		}
	}
	c.Close()
	sees(t, a, "n1=alive n2=alive n3=failed")
	sees(t, b, "n1=alive n2=alive n3=failed")
	if err := a.ForceLeave(context.Background(), string(c.cfg.ID)); err != nil {
		t.Fatal(err)
	}
	sees(t, a, "n1=alive n2=alive n3=left")
	sees(t, b, "n1=alive n2=alive n3=left")
	if err := a.ForceLeave(context.Background(), "n3"); err != nil {
		t.Errorf("a second ForceLeave: %v", err)
	}

	// A node that joins later must learn of the departure from its first full exchange, not
	// from a broadcast. So wait until no broadcast is queued.
	for _, p := range []*Pool{a, b} {
		shows(t, "no broadcast is queued", func() (bool, string) {
			n := p.members.outbox.NumQueued()
			return n == 0, fmt.Sprint(n)
		})
	}
	d := start(t, patient("n4", b))
	shows(t, "n4 has heard of the departure", func() (bool, string) {
		d.members.mu.Lock()
		defer d.members.mu.Unlock()
		return len(d.members.departures.byRun) == 1, fmt.Sprint(d.members.departures.byRun)
	})
	// The node that was removed may join again.
	back := c.cfg
	back.Join = []string{a.gossipAddr()}
	start(t, back)
	for _, p := range []*Pool{a, b, d} {
		sees(t, p, "n1=alive n2=alive n3=alive n4=alive")
	}
}

// A running node that is declared gone takes a new run number and stays a member.
func TestForceLeaveOfARunningNode(t *testing.T) {
	a := start(t, config("n1"))
	b := start(t, config("n2", a))
	sees(t, a, "n1=alive n2=alive")
	sees(t, b, "n1=alive n2=alive")
	run := member(t, a, "n2").Meta.Run
	d := departure{ID: member(t, a, "n2").Meta.ID, Run: run, At: time.Now().Unix()}
	a.members.addDeparture(d) // as if n1 had been told that n2 is gone for good
	a.members.broadcastDeparture(d)
	shows(t, "n2 has another run", func() (bool, string) {
		m := member(t, a, "n2")
		return m.Meta.Run != run, fmt.Sprint(m.Meta.Run)
	})
	b.Close()
	sees(t, a, "n1=alive n2=failed") // not left: the departure was about the earlier run
}

func TestRestartWithANewAddressIsFoundAgain(t *testing.T) {
	a := start(t, config("n1"))
	b := start(t, config("n2", a))
	c := start(t, config("n3", a))
	for _, p := range []*Pool{a, b, c} {
		sees(t, p, "n1=alive n2=alive n3=alive")
	}
	old := c.gossipAddr()
	c.Close()
	if taken, err := net.Listen("tcp", old); err == nil { // keep the old port in use, so that the node gets another one
		t.Cleanup(func() { _ = taken.Close() })
	}
	// Start the same node on another port, before the other nodes notice that this node
	// has failed.
	again := c.cfg
	again.Join = []string{a.gossipAddr()}
	again.PeerAddr = ":7999"
	n := start(t, again)
	if n.gossipAddr() == old {
		t.Fatalf("it is at %s again", old)
	}
	for _, p := range []*Pool{a, b, n} {
		shows(t, p.cfg.Name+" has n3 at its new address", func() (bool, string) {
			m := p.Members()
			i := slices.IndexFunc(m, func(m Member) bool { return m.Name == "n3" })
			return i >= 0 && m[i].Status == Alive && m[i].GossipAddr == n.gossipAddr() && m[i].PeerAddr == "127.0.0.1:7999", fmt.Sprintf("%+v", m)
		})
		sees(t, p, "n1=alive n2=alive n3=alive")
	}
}

// A node restarts on another port and without join addresses. The rejoin file still
// leads it to a member that has stayed.
func TestRejoinFile(t *testing.T) {
	a := start(t, config("n1"))
	conf := config("n2", a)
	conf.DataDir = t.TempDir()
	b := start(t, conf)
	sees(t, b, "n1=alive n2=alive")
	b.Close()
	saved, err := b.rejoin.load()
	if err != nil || !slices.Contains(saved, a.gossipAddr()) {
		t.Fatalf("the rejoin file has %v, %v", saved, err)
	}
	conf.Join = nil
	b = start(t, conf)
	sees(t, b, "n1=alive n2=alive")
	b.Close()

	// A damaged file is no obstacle.
	writeFile(t, b.rejoin.path, "\x00\xff:::garbage\n"+a.gossipAddr()+"\n")
	b = start(t, conf)
	sees(t, b, "n1=alive n2=alive")

	// A node that finds no other node keeps the saved addresses.
	a.Close()
	b.Close()
	b = start(t, conf)
	shows(t, "two rounds", func() (bool, string) { s := b.JoinStatus(); return s.Rounds >= 2, fmt.Sprintf("%+v", s) })
	b.Close()
	if saved, _ := b.rejoin.load(); !slices.Contains(saved, a.gossipAddr()) {
		t.Errorf("the rejoin file has lost the other: %v", saved)
	}
}

// Two pools that formed separately merge when a member of one pool becomes a join address
// of the other pool, even long after the start: the search never stops.
func TestSeparatePoolsMerge(t *testing.T) {
	addrs := t.TempDir() + "/addrs"
	writeFile(t, addrs, "# nobody yet\n")
	a := start(t, config("n1"))
	conf := config("n2", a)
	conf.Join = append(conf.Join, "file://"+addrs)
	b := start(t, conf)
	c := start(t, config("n3"))
	d := start(t, config("n4", c))
	sees(t, b, "n1=alive n2=alive")
	sees(t, d, "n3=alive n4=alive")
	shows(t, "n2's search is in its steady rounds", func() (bool, string) { s := b.JoinStatus(); return s.Rounds >= 4, fmt.Sprintf("%+v", s) })
	writeFile(t, addrs, c.gossipAddr()+"\n")
	for _, p := range []*Pool{a, b, c, d} {
		sees(t, p, "n1=alive n2=alive n3=alive n4=alive")
	}
}

func TestJoin(t *testing.T) {
	a, b := start(t, patient("n1")), start(t, patient("n2"))
	if n, err := b.Join(context.Background(), []string{a.gossipAddr()}); n != 1 || err != nil {
		t.Fatalf("Join = %d, %v", n, err)
	}
	sees(t, a, "n1=alive n2=alive")
	for _, c := range []struct{ addr, says string }{
		{b.gossipAddr(), "is this node itself"},
		{deadAddr(t), "connection refused"},
		{"no-such-host.invalid:1", "no-such-host.invalid"},
		{"file:///no/such/file", "no such file"},
	} {
		if n, err := b.Join(context.Background(), []string{c.addr}); n != 0 || err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("Join(%s) = %d, %v; expected %q", c.addr, n, err, c.says)
		}
	}
	if _, err := b.Join(context.Background(), []string{"gopher://x"}); !errors.Is(err, engine.ErrInvalid) {
		t.Errorf("an unknown source: %v", err)
	}
	if _, err := b.Join(context.Background(), nil); !errors.Is(err, engine.ErrInvalid) {
		t.Errorf("no address: %v", err)
	}
}

// TestCancelledJoinWaitsForItsAttempts: when Close returns, all of the pool's goroutines must have
// ended. So a cancelled tryTargets must wait until the attempts that it has started have ended.
func TestCancelledJoinWaitsForItsAttempts(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var began atomic.Int32
	other := start(t, config("n2")).gossipAddr()
	c := config("n1")
	c.Timing.StreamTimeout = 100 * time.Millisecond
	c.Cut = func(string) streamnet.Direction { // no attempt gets an answer
		if began.Add(1) == roundParallel {
			cancel()
		}
		return streamnet.BothWays
	}
	p := start(t, c)
	targets := make([]target, 3*roundParallel)
	for i := range targets {
		targets[i].addr = mustAddr(other)
	}
	tries := newRound(ctx, p).tryTargets(targets)
	if n := int(began.Load()); len(tries) != n || n < roundParallel || n == len(targets) {
		t.Fatalf("%d attempts began, and there are %d results", n, len(tries))
	}
	for _, x := range tries {
		if x.Err == "" {
			t.Fatalf("an attempt was still running: %+v", tries)
		}
	}
	if _, err := p.Join(ctx, []string{other}); !errors.Is(err, engine.ErrDeadline) {
		t.Errorf("a join that was cancelled before its first attempt: %v", err)
	}
}

// deadAddr returns an address on which nothing listens, and which no other test takes.
func deadAddr(t *testing.T) string { return fmt.Sprintf("127.0.0.1:%d", freePort(t)) }

// A join address that leads back to the node itself does not count as joined. The address
// may be one of the node's own, or the address of a relay that forwards to the node.
func TestJoinAddressThatIsTheNodeItself(t *testing.T) {
	conf := patient("n1")
	port := freePort(t)
	conf.Bind = fmt.Sprintf("127.0.0.1:%d", port)
	around := relay(t, conf.Bind)
	conf.Join = []string{fmt.Sprintf("localhost:%d", port), around}
	a := start(t, conf)
	shows(t, "three rounds", func() (bool, string) { s := a.JoinStatus(); return s.Rounds >= 3, fmt.Sprintf("%+v", s) })
	s := a.JoinStatus()
	if s.Joined {
		t.Errorf("a node that has only reached itself reports that it has joined: %+v", s)
	}
	self := 0
	for _, try := range s.Tries {
		if try.OK {
			t.Errorf("counted as joined: %+v", try)
		}
		if try.Self {
			self++
		}
	}
	if self != 2 {
		t.Errorf("%d addresses recognised as the node itself, expected 2: %+v", self, s.Tries)
	}
}

// The search continues while no other node answers, and reports its attempts.
func TestSearchNeverGivesUp(t *testing.T) {
	port := freePort(t)
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	conf := config("n2")
	conf.Join = []string{addr, "file:///no/such/file", "no-such-host.invalid:1"}
	b := start(t, conf)
	shows(t, "five rounds", func() (bool, string) { s := b.JoinStatus(); return s.Rounds >= 5, fmt.Sprintf("%+v", s) })
	s := b.JoinStatus()
	if s.Joined || len(s.Tries) != 3 {
		t.Errorf("status is %+v", s)
	}
	for _, try := range s.Tries {
		if try.Err == "" || try.OK {
			t.Errorf("this should have failed: %+v", try)
		}
	}
	first := config("n1")
	first.Bind = addr
	start(t, first)
	sees(t, b, "n1=alive n2=alive")
}
