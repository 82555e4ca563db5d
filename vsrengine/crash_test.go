package vsrengine

import (
	"cmp"
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/storage/memfs"
)

// loadTest proposes commands to a group. At random times, it also takes snapshots and
// transfers leadership.
type loadTest struct {
	*ledger
	background sync.WaitGroup
	snapshots  int // how many were begun
	steps      int
}

// underLoad runs a test with several seeds. With every second seed, a power cut leaves
// random bytes in blocks that were being written.
func underLoad(t *testing.T, runs int, first uint64, f func(t *testing.T, s *loadTest)) {
	t.Helper()
	for seed := range uint64(runs / race.Fewer) {
		withLedger(t, 3, first+seed, func(t *testing.T, l *ledger) {
			l.leaveGarbage(seed%2 == 1)
			l.Start()
			f(t, &loadTest{ledger: l})
		})
	}
}

func (s *loadTest) presentLeader() *node {
	for _, n := range s.Nodes {
		if n.E != nil && n.E.Status().Role == engine.RoleLeader {
			return n
		}
	}
	return nil
}

// load proposes commands in the given number of steps, a few in each step. It stops early
// when the function "over" returns true.
func (s *loadTest) load(steps int, over func() bool) {
	for range steps {
		if over() {
			return
		}
		s.steps++
		if n := s.presentLeader(); n != nil {
			s.propose(n, 1+s.rng.IntN(4))
		}
		switch k := s.rng.IntN(24); {
		case k == 0:
			s.startSnapshot(s.Nodes[s.rng.IntN(len(s.Nodes))])
		case k == 1:
			if n := s.presentLeader(); n != nil {
				s.startTransfer(n)
			}
		}
		time.Sleep(time.Duration(s.rng.IntN(2000)) * time.Microsecond)
	}
}

// startSnapshot begins a snapshot in the background. The snapshot may fail, because the
// replica may crash.
func (s *loadTest) startSnapshot(n *node) {
	if n.E == nil {
		return
	}
	commands, err := s.tryMachineState(n)
	if len(commands) == 0 {
		if err != nil && n.E.Status().Role != engine.RoleStopped {
			s.T.Errorf("%s: %v", n.ID, err)
		}
		return
	}
	e, at := n.E, engine.Position(len(commands))
	s.snapshots++
	s.background.Go(func() { _ = e.Snapshot(context.Background(), at, text(strings.Join(commands, "\n"))) })
}

func (s *loadTest) startTransfer(n *node) {
	e := n.E
	s.background.Go(func() { _ = e.Transfer(context.Background(), "") })
}

// nth returns a function that returns true in exactly one call: the nth call for which
// f returns true.
func nth(n int, f func(memfs.Op) bool) func(memfs.Op) bool {
	return func(op memfs.Op) bool {
		if !f(op) {
			return false
		}
		n--
		return n == 0
	}
}

func anyChange(memfs.Op) bool { return true }

func never() bool { return false }

func inFile(part string) func(memfs.Op) bool {
	return func(op memfs.Op) bool { return strings.Contains(filepath.ToSlash(op.Name), part) }
}

func (l *ledger) leaveGarbage(on bool) {
	for _, n := range l.Nodes {
		n.fs.Garbage(on)
	}
}

// TestCrashesOneAfterTheOther_extended cuts the power of one replica at a time, at a random change
// of its disk. The others continue.
func TestCrashesOneAfterTheOther_extended(t *testing.T) {
	t.Parallel()
	underLoad(t, 6, 0, func(t *testing.T, s *loadTest) {
		for range 15 {
			n := s.Nodes[s.rng.IntN(3)]
			d := s.disks[n]
			d.crashOn(nth(1+s.rng.IntN(60), anyChange))
			s.load(40, d.crashed)
			d.crashNow()
			s.background.Wait()
			s.stopCrashed(n)
			s.load(s.rng.IntN(10), never)
			s.restart(n)
		}
		s.background.Wait()
		s.checkAgreement()
		if len(s.acked) < 30 || s.snapshots == 0 {
			t.Errorf("only %d commands were acknowledged and %d snapshots begun: too few for this test", len(s.acked), s.snapshots)
		}
	})
}

// TestCrashesOfAll_extended cuts the power of all replicas at the same moment, at a random
// change of one of their disks.
func TestCrashesOfAll_extended(t *testing.T) {
	t.Parallel()
	underLoad(t, 6, 100, func(t *testing.T, s *loadTest) {
		for range 12 {
			n := s.Nodes[s.rng.IntN(3)]
			d := s.disks[n]
			hit := nth(1+s.rng.IntN(60), anyChange)
			d.crashOn(func(op memfs.Op) bool {
				if !hit(op) {
					return false
				}
				for _, o := range s.Others(n) {
					s.disks[o].crashNow()
				}
				return true
			})
			s.load(40, d.crashed)
			for _, n := range s.Nodes {
				s.disks[n].crashNow()
			}
			s.background.Wait()
			for _, n := range s.Nodes {
				s.stopCrashed(n)
			}
			for _, n := range s.Nodes {
				s.restart(n)
			}
		}
		s.checkAgreement()
		if len(s.acked) < 30 {
			t.Errorf("only %d commands were acknowledged: too few for this test", len(s.acked))
		}
	})
}

// TestCrashesWhileStarting_extended cuts the power of replicas while they open their
// directories, several times in a row.
func TestCrashesWhileStarting_extended(t *testing.T) {
	t.Parallel()
	died := 0
	underLoad(t, 4, 200, func(t *testing.T, s *loadTest) {
		for range 10 {
			s.load(5+s.rng.IntN(10), never)
			s.background.Wait()
			for _, n := range s.Nodes {
				s.powerCut(n)
				for again := 0; n.E == nil && again < 3; again++ {
					s.crashNext = nth(1+s.rng.IntN(30), anyChange)
					if n.TryStart() == nil {
						break
					}
					died++
					n.fs = s.disks[n].afterCrash()
				}
				s.crashNext = nil
				if n.E != nil { // it started: crash it a little later
					d := s.disks[n]
					s.load(3, d.crashed)
					d.crashNow()
					s.stopCrashed(n)
				}
				s.restart(n)
			}
		}
		s.background.Wait()
		s.checkAgreement()
	})
	if t.Logf("%d power cuts while opening", died); died == 0 {
		t.Error("no replica crashed while it was opening")
	}
}

// rareOperation is an operation during which the power is cut.
type rareOperation struct {
	name   string
	runs   int
	voters int                             // 0 means 3
	run    func(l *ledger) (crashed *node) // performs the operation in a running group; returns the crashed replica, or nil
	after  func(l *ledger) (members []*node)
}

func TestCrashesDuringRareOperations_extended(t *testing.T) {
	t.Parallel()
	for _, m := range rareOperations {
		t.Run(m.name, func(t *testing.T) {
			died, runs := 0, m.runs/race.Fewer
			for seed := range uint64(runs) {
				withLedger(t, cmp.Or(m.voters, 3), 300+seed, func(t *testing.T, l *ledger) {
					l.tune = smallChunks
					l.leaveGarbage(seed%2 == 1)
					l.Start()
					l.commit(20)
					if n := m.run(l); n != nil {
						died++
						l.powerCut(n)
					}
					for _, n := range l.Nodes {
						n.Heal()
						l.restart(n)
					}
					if m.after != nil {
						l.checkAgreement(m.after(l)...)
					} else {
						l.checkAgreement()
					}
				})
			}
			if t.Logf("%d of %d died", died, runs); died < runs/4 {
				t.Error("too few replicas crashed, so the operation was mostly missed")
			}
		})
	}
}

var rareOperations = []rareOperation{
	{name: "taking a snapshot", runs: 8, run: func(l *ledger) *node {
		n := l.Nodes[l.rng.IntN(3)]
		return l.crashDuring(n, 1+l.rng.IntN(6), inFile("snap"), func() { _, _ = l.takeSnapshot(n) })
	}},
	{name: "receiving a snapshot", runs: 8, run: func(l *ledger) *node {
		n := l.leaveBehind()
		return l.crashDuring(n, 1+l.rng.IntN(8), inFile("received"), func() { l.restart(n) })
	}},
	{name: "installing a snapshot", runs: 8, run: func(l *ledger) *node {
		n := l.leaveBehind()
		begun := false
		return l.crashDuring(n, 1+l.rng.IntN(12), func(op memfs.Op) bool {
			begun = begun || op.Kind == memfs.Sync && inFile("received")(op)
			return begun
		}, func() { l.restart(n) })
	}},
	{name: "sending a snapshot", runs: 8, run: func(l *ledger) *node {
		n := l.leaveBehind()
		o := l.Others(n)[l.rng.IntN(2)]
		chunk := nth(1+l.rng.IntN(5), inFile("received"))
		l.crashNext = func(op memfs.Op) bool {
			if chunk(op) {
				o.Cut()
				l.disks[o].crashNow()
			}
			return false
		}
		l.restart(n)
		l.crashNext = nil
		l.Until("the sender has crashed", l.disks[o].crashed)
		l.commit(3, l.Others(o)...)
		return o
	}},
	{name: "trimming", runs: 8, run: func(l *ledger) *node {
		l.fillSegment()
		n := l.Nodes[l.rng.IntN(3)]
		l.mustSnapshot(n)
		l.commit(10)
		return l.crashTrimming(n)
	}},
	{name: "trimming alone", voters: 1, runs: 8, run: func(l *ledger) *node {
		n := l.Nodes[0]
		for range 2 {
			l.fillSegment()
			l.mustSnapshot(n)
		}
		l.fillSegment()
		l.crashTrimming(n)
		return n
	}},
	{name: "changing the view", runs: 12, run: func(l *ledger) *node {
		old := l.Leader()
		n := l.Others(old)[l.rng.IntN(2)]
		return l.crashDuring(n, 1+l.rng.IntN(8), anyChange, func() {
			l.propose(old, 5)
			time.Sleep(time.Duration(l.rng.IntN(1000)) * time.Microsecond)
			old.Cut()
			time.Sleep(time.Second)
		})
	}},
	{name: "leading a new view", runs: 8, run: func(l *ledger) *node {
		n := l.Others(l.Leader())[0]
		return l.crashDuring(n, 1+l.rng.IntN(8), anyChange, func() {
			_ = l.Leader().E.Transfer(context.Background(), n.ID)
			time.Sleep(time.Second)
		})
	}},
	{name: "admitting a voter", runs: 12, run: func(l *ledger) *node {
		fresh := l.track(l.add(nil))
		fresh.Start()
		n := l.Nodes[l.rng.IntN(4)]
		return l.crashDuring(n, 1+l.rng.IntN(20), anyChange, func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			if e := l.Leader().E; e.Change(ctx, engine.Change{Op: engine.AddLearner, Node: fresh.ID}, 0) == nil {
				_ = e.Change(ctx, engine.Change{Op: engine.Promote, Node: fresh.ID}, 0)
			}
		})
	}, after: func(l *ledger) []*node {
		l.changeMembership(engine.AddLearner, l.Nodes[3])
		l.changeMembership(engine.Promote, l.Nodes[3])
		return l.Nodes
	}},
	{name: "removing a voter", runs: 8, run: func(l *ledger) *node {
		n := l.Nodes[l.rng.IntN(3)]
		return l.crashDuring(n, 1+l.rng.IntN(5), anyChange, func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = l.Leader().E.Change(ctx, engine.Change{Op: engine.Remove, Node: l.Nodes[2].ID}, 0)
		})
	}, after: func(l *ledger) []*node {
		l.changeMembership(engine.Remove, l.Nodes[2])
		return l.Nodes[:2]
	}},
}

// changeMembership repeats a change until it has taken effect.
func (l *ledger) changeMembership(op engine.ChangeOp, n *node) {
	l.T.Helper()
	l.Until("the membership is changed", func() bool {
		e := l.Leader().E
		m, is := e.Status().Membership.Find(n.ID)
		if op == engine.Remove && !is || op == engine.AddLearner && is || op == engine.Promote && is && m.Suffrage == engine.Voter {
			return true
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		return e.Change(ctx, engine.Change{Op: op, Node: n.ID}, 0) == nil
	})
}

// crashDuring runs act and crashes the replica's disk at the count-th change for which
// f is true. It returns the replica if the disk has crashed, and otherwise nil.
func (l *ledger) crashDuring(n *node, count int, f func(memfs.Op) bool, act func()) *node {
	l.T.Helper()
	die := nth(count, f)
	if n.E != nil {
		l.disks[n].crashOn(die)
	} else {
		l.crashNext = die
	}
	act()
	l.crashNext = nil
	time.Sleep(time.Second)
	if d := l.disks[n]; d.crashed() {
		return n
	}
	l.disks[n].crashOn(func(memfs.Op) bool { return false })
	return nil
}

// crashTrimming crashes a replica while it trims its log after a new snapshot.
func (l *ledger) crashTrimming(n *node) *node {
	l.T.Helper()
	return l.crashDuring(n, 1+l.rng.IntN(8), func(op memfs.Op) bool {
		return !inFile("taken")(op) && op.Kind != memfs.SyncDir
	}, func() { _, _ = l.takeSnapshot(n) })
}

// leaveBehind stops a replica, and lets the others trim entries that the replica lacks.
func (l *ledger) leaveBehind() *node {
	l.T.Helper()
	n := l.Others(l.Leader())[l.rng.IntN(2)]
	l.stop(n)
	for range 2 {
		last := l.commit(5, l.Others(n)...)
		for _, o := range l.Others(n) {
			o.Host.UntilThrough(last)
			l.mustSnapshot(o)
		}
	}
	l.commit(3, l.Others(n)...)
	return n
}

// fillSegment writes until the log has another file.
func (l *ledger) fillSegment() {
	l.T.Helper()
	n := l.Leader()
	files := func() int { names, _ := n.fs.ReadDir("replica/log"); return len(names) }
	for was := files(); files() == was; {
		n = l.Leader()
		l.propose(n, 1)
		n.Outcome(l.Ref)
	}
}
