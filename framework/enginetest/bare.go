package enginetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/diarchy/diarchy/storage"
)

// engineGroup is a group of engines without appliers and machines. It tests behaviour
// that complete replicas would hide: the order in which an engine calls its host, the
// outcome of each proposal, the limits of Entries, and the errors of refused calls.
type engineGroup struct {
	t       *testing.T
	s       Start
	network *testnet.Network
	group   engine.GroupIdentity
	tune    func(*engine.Config)
	record  *record
	nodes   []*member
}

// member is one replica of the group. It remains when its engine is stopped or restarted.
type member struct {
	b          *engineGroup
	id         engine.NodeID
	dir        string
	first      []engine.Member
	faults     *streamnet.Faults
	disk       *engine.DiskFaults // nil: no faults
	fs         storage.FS         // nil: the real file system
	lostMemory bool               // a restart in memory mode lost the member's state, and it has not caught up yet

	host    *host         // the host of the running engine or, while stopped, of the last engine
	e       engine.Engine // nil while stopped
	streams *streamnet.Net
	watch   func() // ends the watcher of the running engine
}

// An engineCase runs on engines that have elected a leader.
type engineCase struct {
	name   string
	voters int
	body   func(*engineGroup)
	tune   func(*engine.Config) // may be nil
}

func (ec engineCase) run(t *testing.T, s Start) {
	b := &engineGroup{
		t: t, s: s, network: newNetwork(s), group: engine.GroupIdentity{ID: engine.UUID{0xbb}, Name: "engines"},
		tune: ec.tune, record: newRecord(t),
	}
	defer b.finish()
	var first []engine.Member
	for i := range ec.voters {
		first = append(first, engine.Member{ID: nodeID(i)})
	}
	for range ec.voters {
		b.add(first).start()
	}
	b.leader()
	guard(t, func() { ec.body(b) })()
}

func (b *engineGroup) add(first []engine.Member) *member {
	id := nodeID(len(b.nodes))
	n := &member{b: b, id: id, first: first, faults: streamnet.NewFaults(), dir: filepath.Join(b.t.TempDir(), string(id))}
	b.nodes = append(b.nodes, n)
	return n
}

// start starts the engine, at a new address.
func (n *member) start() {
	n.b.t.Helper()
	if err := n.tryStart(); err != nil {
		n.b.t.Fatalf("%s: start: %v", n.id, err)
	}
	n.watch = watchEngine(n.b.t, n.id, n.e)
}

// tryStart works like start, but returns an error if the engine refuses to start. It
// does not start watchEngine.
func (n *member) tryStart() error {
	b := n.b
	b.t.Helper()
	var err error
	if err = os.MkdirAll(n.dir, 0o700); err != nil {
		b.t.Fatal(err)
	}
	if n.streams, err = b.network.Connect(n.id, n.faults); err != nil {
		b.t.Fatal(err)
	}
	n.host = &host{t: b.t, id: n.id, record: b.record, open: true}
	c := engine.Config{
		Cluster: testnet.Cluster, Group: b.group, Self: n.id, Dir: n.dir, FS: n.fs, Bootstrap: n.first, Streams: n.streams, Host: n.host,
		CreatedLevel: level.Max, OriginalLevel: level.Max, Durability: b.s.Durability, Options: b.s.Options,
		Heartbeat: b.s.Heartbeat, Election: b.s.Election, Logger: logger(b.t), DiskFaults: n.disk,
	}
	if c.Logger != nil {
		c.Logger = c.Logger.With("node", n.id)
	}
	if b.tune != nil {
		b.tune(&c)
	}
	if n.e, err = b.s.Driver.New(context.Background(), c); err != nil {
		n.e = nil
		_ = n.streams.Close() // a synctest bubble cannot end while the node listens
		return err
	}
	n.watch = func() {}
	return nil
}

// watchEngine checks that term, commit position, first position and snapshot position
// never decrease while an engine runs.
func watchEngine(t *testing.T, id engine.NodeID, e engine.Engine) (end func()) {
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(guard(t, func() {
		var was engine.Status
		for {
			changed := e.Changed()
			s := e.Status()
			if s.Term < was.Term || s.Commit < was.Commit || s.First < was.First || s.Snapshot < was.Snapshot {
				t.Errorf(mark.Unsafe+"%s: its status went from %+v to %+v", id, was, s)
				return
			}
			was = s
			select {
			case <-changed:
			case <-time.After(10 * time.Millisecond):
			case <-stop:
				return
			}
		}
	}))
	return func() { close(stop); wg.Wait() }
}

// crash stops an engine as if its process was killed: the other replicas lose contact
// with it before it can hand leadership over.
func (n *member) crash() {
	n.b.until("the group can do without "+string(n.id), func() bool { return n.b.canStop(n) })
	n.isolate()
	n.stopEngine(canceled())
	n.heal()
}

func (n *member) closeCleanly() {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	n.stopEngine(ctx)
}

func (n *member) stopEngine(ctx context.Context) {
	if n.e == nil {
		return
	}
	if err := n.e.Close(ctx); err != nil {
		n.b.t.Errorf("%s: close: %v", n.id, err)
	}
	n.release()
}

// release ends what belongs to an engine that has been closed.
func (n *member) release() {
	n.host.close()
	n.watch()
	if err := n.streams.Close(); err != nil {
		n.b.t.Error(err)
	}
	n.e, n.lostMemory = nil, n.b.s.Durability == memoryMode
}

// canStop reports whether one more member may stop. In memory mode, a majority of the
// voters must keep the group's state.
func (b *engineGroup) canStop(n *member) bool {
	if b.s.Durability != memoryMode {
		return true
	}
	var m engine.Membership
	for _, o := range b.live() {
		if s := o.e.Status(); s.Membership.ID >= m.ID {
			m = s.Membership
		}
	}
	lacking := 0
	for _, o := range b.nodes {
		if v, ok := m.Find(o.id); ok && v.Suffrage == engine.Voter && (o == n || !o.hasState()) {
			lacking++
		}
	}
	return lacking <= (m.Voters()-1)/2
}

func (n *member) hasState() bool {
	if n.e == nil {
		return false
	}
	switch r := n.e.Status().Role; {
	case r == engine.RoleFollower, r == engine.RoleLeader:
		n.lostMemory = false
	}
	return !n.lostMemory
}

func (n *member) isolate() {
	for _, o := range n.b.nodes {
		if o != n {
			n.faults.Cut(o.id, streamnet.BothWays)
			o.faults.Cut(n.id, streamnet.BothWays)
		}
	}
}

// hearsNothing blocks incoming traffic only.
func (n *member) hearsNothing() {
	for _, o := range n.b.nodes {
		if o != n {
			o.faults.Cut(n.id, streamnet.ToNode)
			n.faults.Cut(o.id, streamnet.FromNode)
		}
	}
}

func (n *member) heal() {
	for _, o := range n.b.nodes {
		n.faults.Heal(o.id)
		o.faults.Heal(n.id)
	}
}

func (b *engineGroup) live() (out []*member) {
	for _, n := range b.nodes {
		if n.e != nil {
			out = append(out, n)
		}
	}
	return out
}

func (b *engineGroup) others(n *member) (out []*member) {
	for _, o := range b.live() {
		if o != n {
			out = append(out, o)
		}
	}
	return out
}

// The method "until" waits until f returns true. It fails the test if that takes too
// long.
func (b *engineGroup) until(what string, f func() bool) {
	b.t.Helper()
	for end := time.Now().Add(within); !f(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatalf("not within %s: %s\n%s", within, what, b.describe())
		}
	}
}

// sleep lets time pass, to show that something does not happen. Tests without virtual time
// pause for a shorter time.
func (b *engineGroup) sleep(d time.Duration) { (&cluster{s: b.s}).sleep(d) }

func (b *engineGroup) describe() (out string) {
	for _, n := range b.nodes {
		if n.e == nil {
			out += fmt.Sprintf("%s down\n", n.id)
			continue
		}
		s := n.e.Status()
		out += fmt.Sprintf("%s %s term %d leader %q commit %d last %d first %d snapshot %d told %d members %v %s %v\n",
			n.id, s.Role, s.Term, s.Leader, s.Commit, s.Last, s.First, s.Snapshot, n.host.at(), s.Membership, s.Warning, s.Err)
	}
	return out
}

// leader waits for a leader that answers reads, and returns it. It ignores the given
// members.
func (b *engineGroup) leader(not ...*member) (found *member) {
	b.t.Helper()
	b.until("a leader", func() bool {
		for _, n := range b.live() {
			skip := n.e.Status().Role != engine.RoleLeader
			for _, x := range not {
				skip = skip || x == n
			}
			if skip {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_, err := n.e.ReadIndex(ctx)
			cancel()
			if err == nil {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

func (b *engineGroup) follower() *member {
	l := b.leader()
	m := l.e.Status().Membership
	for _, n := range b.others(l) {
		if v, ok := m.Find(n.id); ok && v.Suffrage == engine.Voter {
			return n
		}
	}
	b.t.Fatal("no follower")
	return nil
}

// members returns the running replicas that are members of the group.
func (b *engineGroup) members() (out []*member) {
	m := b.leader().e.Status().Membership
	for _, n := range b.live() {
		if _, ok := m.Find(n.id); ok {
			out = append(out, n)
		}
	}
	return out
}

// awaitCaughtUp waits until the hosts of all members have received everything up to a
// position.
func (b *engineGroup) awaitCaughtUp(p engine.Position) {
	b.t.Helper()
	for _, n := range b.members() {
		b.until(fmt.Sprintf("%s has received everything up to %d", n.id, p), func() bool { return n.host.at() >= p })
	}
}

// finish waits until the group has settled, checks what must hold for every group, and
// stops the group.
func (b *engineGroup) finish() {
	b.t.Helper()
	defer func() { // also if the group does not settle
		for _, n := range b.nodes {
			n.closeCleanly()
		}
		b.record.check()
	}()
	if !b.t.Failed() {
		for _, n := range b.nodes {
			n.heal()
		}
		b.awaitCaughtUp(b.write(16))
		for _, n := range b.members() {
			n.checkEntries()
			n.checkSnapshot()
		}
	}
}
