package enginetest

import (
	"context"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// A powerCase cuts the power of engines. If it fails, it names the bug that it looks for.
type powerCase struct {
	name string
	bug  string // completes "an engine that"
	body func(*testing.T, Start)
}

func (pc powerCase) run(t *testing.T, s Start) {
	defer func() {
		if t.Failed() {
			t.Logf("this case looks for an engine that %s", pc.bug)
		}
	}()
	pc.body(t, s)
}

// once returns the body of a case that needs one group, which has elected a leader.
func once(body func(*powerGroup)) func(*testing.T, Start) {
	return func(t *testing.T, s Start) {
		withPower(t, s, func(p *powerGroup) {
			p.powerOn(usual, p.nodes...)
			p.leader()
			body(p)
		})
	}
}

// powerGroup is a group of three voters whose files are on disks in memory.
type powerGroup struct {
	*engineGroup
	// survival decides which unsynced changes survive a power cut.
	survival *rand.Rand
	// away, if not nil, stays cut off when other members start.
	away      *member
	timeout   time.Duration               // of the member that starts next
	snapshots map[*member]engine.Position // the newest that each member has reported as durable

	mu     sync.Mutex // guards the fields below, which the engines' goroutines use when they sync
	disks  map[engine.NodeID]*memfs.FS
	held   map[*member]chan struct{} // the member's syncs wait until the channel is closed
	onSync func(*member, memfs.Op)   // called before each sync, with mu held; may be nil
}

// Base timeouts. With different ones, a case decides which member acts first.
const (
	usual   time.Duration = 0 // those of Start
	hasty                 = 500 * time.Millisecond
	patient               = 10 * time.Second
)

// nothingSurvives is a source of random numbers with which memfs.FS.Crash drops all that was not synced.
type nothingSurvives struct{}

func (nothingSurvives) Uint64() uint64 { return 0 }

// withPower calls body with a group whose members have not started yet.
func withPower(t *testing.T, s Start, body func(*powerGroup)) {
	p := &powerGroup{
		engineGroup: &engineGroup{t: t, s: s, network: newNetwork(s), group: engine.GroupIdentity{ID: engine.UUID{0xcc}, Name: "power"}, record: newRecord(t)},
		survival:    rand.New(nothingSurvives{}), snapshots: map[*member]engine.Position{},
		disks: map[engine.NodeID]*memfs.FS{}, held: map[*member]chan struct{}{},
	}
	p.tune = func(c *engine.Config) {
		c.FS = p.disks[c.Self]
		if p.timeout != usual {
			c.Heartbeat, c.Election = p.timeout, p.timeout
		}
	}
	first := []engine.Member{{ID: nodeID(0)}, {ID: nodeID(1)}, {ID: nodeID(2)}}
	for range first {
		n, disk := p.add(first), memfs.New()
		if err := storage.MkdirAll(disk, n.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		p.plugIn(n, disk.Clone())
	}
	defer p.finish()
	defer func() {
		if t.Failed() {
			p.cut(p.nodes...) // a member whose syncs wait cannot be closed
		}
	}()
	guard(t, func() { body(p) })()
}

func (p *powerGroup) plugIn(n *member, disk *memfs.FS) {
	disk.Hook(func(op memfs.Op) error {
		if op.Kind != memfs.Sync && op.Kind != memfs.SyncDir {
			return nil
		}
		p.mu.Lock()
		if p.onSync != nil {
			p.onSync(n, op)
		}
		held := p.held[n]
		p.mu.Unlock()
		if held != nil {
			<-held
		}
		return nil
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.disks[n.id] = disk
}

// holdSyncs makes the members' syncs wait until their power is cut.
func (p *powerGroup) holdSyncs(ns ...*member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range ns {
		p.held[n] = make(chan struct{})
	}
}

// switchOff is the moment of a power cut: nothing more reaches the members' disks or peers. p.mu is held.
func (p *powerGroup) switchOff(ns ...*member) {
	for _, n := range ns {
		n.isolate()
	}
	for _, n := range ns {
		p.disks[n.id].Detach()
		if held := p.held[n]; held != nil {
			close(held)
			delete(p.held, n)
		}
	}
}

// cut cuts the power of the members at the same moment, and removes their engines.
func (p *powerGroup) cut(ns ...*member) {
	p.mu.Lock()
	p.switchOff(ns...)
	p.mu.Unlock()
	for _, n := range ns {
		if n.e != nil {
			ctx, cancel := context.WithTimeout(context.Background(), within)
			_ = n.e.Close(ctx) // it may report that its disk is gone
			cancel()
			n.release()
		}
		if files, _ := os.ReadDir(n.dir); len(files) > 0 {
			p.t.Errorf("%s: the driver declares SupportsFS, but %s is on the real disk, where no power cut reaches it", n.id, files[0].Name())
		}
		p.plugIn(n, p.disks[n.id].Crash(p.survival))
	}
}

// powerOn starts those of the members that are down, with the given base timeout.
func (p *powerGroup) powerOn(timeout time.Duration, ns ...*member) {
	p.t.Helper()
	p.timeout = timeout
	for _, n := range ns {
		if n.e != nil {
			continue
		}
		n.heal()
		if p.away != nil {
			p.away.isolate()
		}
		n.start()
		time.Sleep(37 * time.Millisecond) // members whose timers run in step would often split their votes
	}
}

// checkRecovery starts the members that are down. Then each must have every entry that was ever
// acknowledged or announced, and the snapshot that it has reported as durable.
func (p *powerGroup) checkRecovery() {
	p.t.Helper()
	var before engine.Position
	if known := p.record.between(0, ^engine.Position(0)); len(known) > 0 {
		before = known[len(known)-1]
	}
	p.powerOn(usual, p.nodes...)
	next := p.write(16)
	if next <= before {
		p.t.Fatalf(mark.Unsafe+"a power cut has lost committed entries: the log reached position %d, and now a new entry has got position %d", before, next)
	}
	p.awaitCaughtUp(next)
	for _, n := range p.nodes {
		n.checkEntries()
		if at := n.checkSnapshot(); at < p.snapshots[n] {
			p.t.Errorf(mark.Unsafe+"%s: a power cut has lost the snapshot at %d, for which Snapshot had returned; the newest is at %d", n.id, p.snapshots[n], at)
		}
	}
	if p.t.Failed() {
		p.t.FailNow()
	}
}
