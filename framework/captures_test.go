package framework_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// These tests run in simulated time, so a wait that they measure is the product's own.

const longCapture = 20 * time.Second

// heavyNotes is a notes machine that does nothing else while it captures.
type heavyNotes struct {
	notes
	*heavyNode
	turn chan struct{}
}

// heavyNode is what the machines of one node share.
type heavyNode struct {
	takes    atomic.Int64 // a time.Duration
	captures atomic.Int64
	wrong    atomic.Bool // it keeps other notes than it was given, and its answers show that
	fails    atomic.Bool
	dies     atomic.Bool
	lost     atomic.Bool // for queries
}

func (m *heavyNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if m.wrong.Swap(false) {
		_ = m.notes.Apply(ctx, fsm.Batch{Entries: []fsm.Entry{{Data: []byte("wrong")}}}, results)
	}
	return m.notes.Apply(ctx, b, results)
}

func (m *heavyNotes) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if m.lost.Load() {
		return nil, fsm.ErrLost
	}
	select {
	case m.turn <- struct{}{}:
		<-m.turn
		return m.notes.Query(ctx, q)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (m *heavyNotes) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if m.fails.Load() {
		return nil, fsm.ErrUnsavable
	}
	if m.captures.Add(1); m.dies.Load() {
		return nil, fsm.ErrLost
	}
	m.turn <- struct{}{}
	defer func() { <-m.turn }()
	notify.Sleep(ctx, time.Duration(m.takes.Load()))
	return m.notes.Snapshot(ctx)
}

type heavyRig struct {
	*rig
	leader    *rigNode
	followers []*rigNode
	of        map[string]*heavyNode
	written   []string
}

// withLongCaptures runs a test on three replicas whose snapshots are due after 100 entries.
func withLongCaptures(t *testing.T, limits service.Limits, test func(*testing.T, *heavyRig)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &heavyRig{rig: newRig(t, raftengine.Driver()), of: map[string]*heavyNode{"n1": {}, "n2": {}, "n3": {}}}
				r.tune = func(c *NodeConfig) {
					node := r.of[c.Name]
					node.takes.Store(int64(longCapture))
					c.Engines[name], c.Snapshots.Entries, c.Tick = driver, 100, time.Second
					c.Machines = func(string, string) (fsm.Factory, error) {
						return func(context.Context) (fsm.Machine, error) {
							return &heavyNotes{heavyNode: node, turn: make(chan struct{}, 1)}, nil
						}, nil
					}
				}
				nodes := r.form(3)
				_, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Engine: name, Machine: "plugin:notes", Replicas: 3, Limits: limits})
				r.must(err)
				r.propose(nodes[0], "notes", "first")
				r.written = []string{"first"}
				time.Sleep(2 * time.Second)
				r.leader, r.followers, _ = hosts(t, r.rig, nodes, "notes")
				test(t, r)
			})
		})
	}
}

// write executes one command, and returns how long that took.
func (r *heavyRig) write() time.Duration {
	began, note := time.Now(), fmt.Sprint(len(r.written))
	if _, err := r.leader.Propose(r.ctx(time.Minute), "notes", service.Command{Data: []byte(note)}); err != nil {
		r.t.Fatalf("write %s: %v", note, err)
	}
	r.written = append(r.written, note)
	return time.Since(began)
}

// writeUntil writes five times a second, and fails the test if a write waits.
func (r *heavyRig) writeUntil(what string, done func() bool) {
	r.t.Helper()
	for began := time.Now(); !done(); time.Sleep(200 * time.Millisecond) {
		if took := r.write(); took > longCapture/100 || time.Since(began) > 10*longCapture {
			r.t.Fatalf("%s: a write took %s, after %s", what, took, time.Since(began))
		}
	}
}

// writeDuring is writeUntil for a call.
func (r *heavyRig) writeDuring(what string, call func(context.Context) error) {
	r.t.Helper()
	var done atomic.Bool
	var calling sync.WaitGroup
	defer calling.Wait()
	calling.Go(func() {
		defer done.Store(true)
		if err := call(r.ctx(10 * longCapture)); err != nil {
			r.t.Errorf("%s: %v", what, err)
		}
	})
	r.writeUntil(what, done.Load)
}

func (r *heavyRig) status(n *rigNode) service.ReplicaStatus {
	s, err := n.LocalStatus("notes")
	r.must(err)
	return s
}

func (r *heavyRig) leaderHasSnapshot() bool { return r.status(r.leader).Snapshot != 0 }

func (r *heavyRig) expectLeaderCaptures(want int64) {
	r.t.Helper()
	if got := r.of[r.leader.name].captures.Load(); got != want {
		r.t.Errorf("the leader has captured %d times", got)
	}
}

// expectRightAfterRestart starts the leader again, so that it loads its snapshot.
func (r *heavyRig) expectRightAfterRestart() {
	r.t.Helper()
	r.stop(r.leader.name)
	n, want := r.start(r.leader.name), strings.Join(r.written, " ")
	r.eventually("the former leader has all notes, and no others", func() bool {
		a, err := n.Query(r.ctx(time.Minute), "notes", service.ReadQuery{Consistency: service.Stale, NoForward: true})
		return err == nil && string(a.Value) == want
	})
}

func TestLeaderStoresAFollowersSnapshot_extended(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		r.writeUntil("the leader has a snapshot", r.leaderHasSnapshot)
		first := r.status(r.leader).Snapshot
		r.writeUntil("it has a second one", func() bool { return r.status(r.leader).Snapshot > first })
		r.expectLeaderCaptures(0)
		r.expectRightAfterRestart()
	})
}

func TestCapturingFollowerIsNoProblemAndSendsReadersOn_extended(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		follower := r.followers[0]
		seen := service.Token{History: r.status(follower).History}
		var waiting sync.WaitGroup
		defer waiting.Wait()
		waiting.Go(func() { // it waits at the follower before the capture begins
			if _, err := follower.WaitAfter(r.ctx(time.Minute), "notes", service.Token{History: seen.History, Number: 120}); err != nil || !r.status(follower).Machine.Capturing {
				t.Errorf("the wait has not ended during the capture: %v", err)
			}
		})
		r.writeUntil("the follower captures", func() bool { return r.status(follower).Machine.Capturing })
		for until := time.Now().Add(longCapture / 2); time.Now().Before(until); time.Sleep(200 * time.Millisecond) {
			r.write()
			seen.Number = uint64(len(r.written))
			for _, q := range []service.ReadQuery{{}, {Consistency: service.Stale}, {Consistency: service.Stale, After: seen}} {
				if _, err := follower.Query(r.ctx(longCapture/20), "notes", q); err != nil {
					t.Fatalf("%+v: %v", q, err)
				}
			}
		}
		s, err := follower.GroupStatus(r.ctx(time.Minute), "notes")
		if err != nil || len(s.Problems) > 0 || s.Health.Working != 3 {
			t.Errorf("%v: %d voters work; %q", err, s.Health.Working, s.Problems)
		}
		if err := r.leader.Transfer(r.ctx(time.Minute), "notes", follower.name); err == nil || !strings.Contains(err.Error(), "is capturing") {
			t.Errorf("a transfer to it: %v", err)
		}
	})
}

func TestBackupAndTrialCostNoPause_extended(t *testing.T) {
	withLongCaptures(t, service.Limits{CompareSeconds: 3600}, func(t *testing.T, r *heavyRig) {
		var backup bytes.Buffer
		r.write()
		acknowledged := len(r.written)
		r.writeDuring("a backup", func(ctx context.Context) error {
			_, err := r.followers[0].Backup(ctx, "notes", &backup)
			return err
		})
		info, state, err := replica.ReadBackup(&backup, "notes", 1<<20)
		var want bytes.Buffer
		var kept notesSnapshot
		for _, note := range r.written[:min(info.Number, uint64(len(r.written)))] {
			kept = append(kept, []byte(note))
		}
		_, _ = kept.WriteTo(&want)
		if err != nil || int(info.Number) < acknowledged || !bytes.Equal(state, want.Bytes()) {
			t.Errorf("%v: the backup is of command %d, and %d were acknowledged: %q", err, info.Number, acknowledged, state)
		}
		r.writeDuring("an operator's snapshot", func(ctx context.Context) error {
			_, err := r.leader.TakeSnapshot(ctx, "notes")
			return err
		})
		r.expectLeaderCaptures(0)
		r.writeDuring("a trial", func(ctx context.Context) error {
			rep, err := r.leader.Upgrade(ctx, "notes", "plugin:notes@2", service.UpgradeOptions{DryRun: true})
			if err == nil && (rep.Trial.Commands == 0 || rep.Trial.Differing > 0 || len(rep.Untried) > 0) {
				err = fmt.Errorf("%+v, untried: %v", rep.Trial, rep.Untried)
			}
			return err
		})
	})
}

// The group compares its replicas so seldom that only the leader's own check can notice the difference.
func TestLeaderTakesNoSnapshotOfAFollowerThatDiffers(t *testing.T) {
	withLongCaptures(t, service.Limits{CompareSeconds: 3600}, func(t *testing.T, r *heavyRig) {
		r.of[r.followers[0].name].fails.Store(true)
		r.of[r.followers[1].name].wrong.Store(true)
		r.of[r.followers[1].name].takes.Store(int64(time.Second))
		r.write()
		var backup bytes.Buffer
		r.of[r.leader.name].takes.Store(0)
		_, err := r.leader.Backup(r.ctx(time.Minute), "notes", &backup)
		r.must(err)
		if _, state, err := replica.ReadBackup(&backup, "notes", 1<<20); err != nil || bytes.Contains(state, []byte("wrong")) {
			t.Errorf("%v: the backup has %q", err, state)
		}
		r.expectLeaderCaptures(1)
	})
}

func TestLeaderCapturesIfNoFollowerHelps_extended(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		r.writeUntil("the leader has a snapshot", r.leaderHasSnapshot)
		for _, f := range r.followers {
			r.of[f.name].fails.Store(true)
		}
		leader := r.of[r.leader.name]
		leader.takes.Store(0)
		r.writeUntil("the leader captures", func() bool { return leader.captures.Load() > 0 })
		r.expectRightAfterRestart()
	})
}

func TestLeaderTurnsToTheNextFollower(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		r.writeDuring("a backup whose lender stops", func(ctx context.Context) error {
			time.AfterFunc(longCapture/4, func() {
				for _, f := range r.followers {
					if r.of[f.name].captures.Load() > 0 {
						r.stop(f.name)
						return
					}
				}
			})
			_, err := r.leader.Backup(ctx, "notes", io.Discard)
			return err
		})
		if running := len(r.cluster.Running()); running != 2 {
			t.Errorf("%d nodes run", running)
		}
		r.expectLeaderCaptures(0)
	})
}

func TestFollowerThatHangsInACaptureHoldsUpNoBackup(t *testing.T) {
	for hangs := range 2 {
		withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
			for _, n := range r.of {
				n.takes.Store(0)
			}
			r.of[r.followers[hangs].name].takes.Store(int64(time.Hour))
			_, err := r.leader.Backup(r.ctx(longCapture), "notes", io.Discard)
			r.must(err)
		})
	}
}

func TestOneRequestKillsOneMachineAtMost(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		_, err := r.leader.TakeSnapshot(r.ctx(time.Minute), "notes") // now it knows that captures are long
		r.must(err)
		time.Sleep(longCapture)
		r.write()
		for _, n := range r.of {
			n.dies.Store(true)
			n.captures.Store(0)
		}
		_, err = r.followers[0].Backup(r.ctx(time.Minute), "notes", io.Discard)
		if died := r.of["n1"].captures.Load() + r.of["n2"].captures.Load() + r.of["n3"].captures.Load(); died != 1 || engine.AsError(err).Code != engine.CodeConflict {
			t.Errorf("%d machines have died: %v", died, err)
		}
	})
}

func TestLeaderBorrowsAgainAfterAChangeOfMembers_extended(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		r.writeUntil("most of the interval", func() bool { return len(r.written) > 50 })
		_, err := r.followers[0].TakeSnapshot(r.ctx(time.Minute), "notes")
		r.must(err)
		r.must(r.leader.ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.Demote, Node: r.followers[1].name, Force: true}))
		r.writeUntil("the leader has a snapshot", r.leaderHasSnapshot)
		r.expectLeaderCaptures(0)
	})
}

func TestShortCapturesCostNothingMore(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		for _, n := range r.of {
			n.takes.Store(int64(time.Millisecond))
		}
		r.writeUntil("the leader has a snapshot", r.leaderHasSnapshot)
		for name, n := range r.of {
			if got := n.captures.Load(); got != 1 {
				t.Errorf("%s has captured %d times", name, got)
			}
		}
	})
}

// Equal notes compress to nearly nothing, but each snapshot would still have to encode them all.
func TestDefaultSnapshotsComeLessOftenAsTheStateGrows_long(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		n := r.form(1)[0]
		r.create(n, "notes", 1)
		var at []engine.Position
		for range 5 * 64 * 2 {
			_, err := n.Propose(r.ctx(time.Minute), "notes", service.Command{Data: make([]byte, 512<<10)})
			r.must(err)
			time.Sleep(100 * time.Millisecond)
			if s, _ := n.LocalStatus("notes"); s.Snapshot != 0 && !slices.Contains(at, s.Snapshot) {
				at = append(at, s.Snapshot)
			}
		}
		if len(at) != 3 { // at 64, 128 and 256 MiB
			t.Errorf("320 MiB have brought snapshots at %v", at)
		}
	})
}

func TestLeaderThatStopsPassesOverACapturingFollower_extended(t *testing.T) {
	for captures := range 2 {
		withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
			_, err := r.leader.TakeSnapshot(r.ctx(time.Minute), "notes") // now it knows that captures are long
			r.must(err)
			time.Sleep(2 * longCapture)
			var summing sync.WaitGroup
			defer summing.Wait()
			summing.Go(func() { _, _ = r.followers[captures].Checksum(r.ctx(time.Minute), "notes") })
			time.Sleep(300 * time.Millisecond)
			r.stop(r.leader.name)
			if s := r.status(r.followers[captures]); slices.ContainsFunc(s.Leaderships, func(l service.Leadership) bool { return l.Leader == s.Node }) {
				t.Errorf("it has led: %+v", s.Leaderships)
			}
		})
	}
}

func TestStaleReadWaitsForACaptureIfNoOtherReplicaAnswers(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		var summing sync.WaitGroup
		defer summing.Wait()
		for _, n := range r.followers {
			summing.Go(func() { _, _ = n.Checksum(r.ctx(time.Minute), "notes") })
		}
		time.Sleep(time.Second)
		r.of[r.leader.name].lost.Store(true)
		if a, err := r.followers[0].Query(r.ctx(time.Minute), "notes", service.ReadQuery{Consistency: service.Stale}); err != nil || string(a.Value) != "first" {
			t.Errorf("%q, %v", a.Value, err)
		}
	})
}

func TestWaitComesBackToACaptureIfNoOtherReplicaHelps(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		var running sync.WaitGroup
		defer running.Wait()
		for _, n := range r.followers {
			running.Go(func() { _, _ = n.Checksum(r.ctx(time.Minute), "notes") })
		}
		time.Sleep(time.Second)
		running.Go(func() {
			if now, err := r.followers[0].WaitAfter(r.ctx(time.Minute), "notes", service.Token{Number: 1}); err != nil || now.Number != 2 {
				t.Errorf("%v, %v", now, err)
			}
		})
		time.Sleep(time.Second)
		r.must(r.leader.member.Streams.Close()) // as in a crash: the followers still take it for their leader
		time.Sleep(2 * longCapture)
		r.propose(r.followers[1], "notes", "second")
	})
}

func TestLeaderThatIsStuckInACaptureHandsOver(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		var summing sync.WaitGroup
		defer summing.Wait()
		summing.Go(func() { _, _ = r.leader.Checksum(r.ctx(time.Minute), "notes") })
		time.Sleep(longCapture / 2)
		if s := r.status(r.leader); s.Role == "leader" || !s.Machine.Capturing {
			t.Errorf("it is %s, and its machine %+v", s.Role, s.Machine)
		}
	})
}
