package framework_test

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// worker has no state. A command is the time that it takes, or anything else, and emits an event.
type worker struct {
	notes
	rig *agingRig
}

func (m *worker) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.notes.Open(ctx)
	o.Capabilities.Events, o.Capabilities.Durable, o.Process = true, m.rig.durable, &fsm.Process{SHA256: m.rig.build}
	return o, err
}

func (m *worker) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		if d, err := time.ParseDuration(string(e.Data[:min(len(e.Data), 8)])); err == nil {
			time.Sleep(d)
		}
		m.rig.executed.Add(1)
		results[i] = fsm.Result{Out: []fsm.Output{{Topic: "done"}}}
	}
	return nil
}

// agingRig has the group "notes", which runs a worker on n1 and perhaps on followers.
type agingRig struct {
	*rig
	node      *rigNode
	followers int
	build     string
	durable   bool
	policy    replica.SnapshotPolicy
	executed  atomic.Int64
}

func withWorker(t *testing.T, prepare func(*agingRig), test func(*testing.T, *agingRig)) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := &agingRig{rig: newRig(t, driver), build: "aaaa"}
		r.tune = func(c *NodeConfig) {
			c.Tick, c.Snapshots = time.Second, r.policy
			c.Machines = func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return &worker{rig: r}, nil }, nil
			}
		}
		if prepare != nil {
			prepare(r)
		}
		r.node = r.form(1 + r.followers)[0]
		r.create(r.node, "notes", 1+r.followers)
		r.propose(r.node, "notes", "first")
		test(t, r)
	})
}

func (r *agingRig) work(commands int, data string, pause time.Duration) {
	r.t.Helper()
	for range commands {
		_, err := r.node.Propose(r.t.Context(), "notes", service.Command{Data: []byte(data)})
		r.must(err)
		time.Sleep(pause)
	}
}

func (r *agingRig) restart() {
	r.stop("n1")
	r.executed.Store(0)
	r.node = r.start("n1")
	r.propose(r.node, "notes", "back")
}

func (r *agingRig) status() service.ReplicaStatus {
	s, err := r.node.LocalStatus("notes")
	r.must(err)
	return s
}

// exported returns the number of commands in an export.
func (r *agingRig) exported() uint64 {
	rep, err := r.node.Export(r.ctx(time.Minute), "notes", io.Discard)
	r.must(err)
	return rep.Number - rep.Export.AfterNumber
}

func TestSlowCommandsShortenTheReplayButNotTheHistory(t *testing.T) {
	withWorker(t, nil, func(t *testing.T, r *agingRig) {
		r.work(175, "200ms", 0)
		if r.restart(); r.executed.Load() > 51 {
			t.Errorf("a restart has executed %d commands", r.executed.Load())
		}
		after := service.AfterCommand(service.Token{History: r.status().History, Number: 1})
		if page, err := r.node.NextEvents(r.ctx(time.Second), "notes", service.EventQuery{Topic: "done", After: after}); len(page.Events) != 176 {
			t.Errorf("%d events are left: %v", len(page.Events), err)
		}
		if r.work(100, "200ms", 0); r.exported() < 220 {
			t.Errorf("an export has %d commands", r.exported())
		}
	})
}

func TestNewReplicaStartsFromASnapshot(t *testing.T) {
	withWorker(t, nil, func(t *testing.T, r *agingRig) {
		r.work(175, "200ms", 0)
		r.executed.Store(0)
		joined := r.start("n2")
		r.must(joined.Join(r.ctx(time.Minute), r.node.Cluster()))
		r.registered(joined)
		r.eventually("n2 is a learner", func() bool {
			return r.node.ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n2"}) == nil
		})
		r.eventually("n2 has caught up", func() bool {
			s, _ := joined.LocalStatus("notes")
			return s.Number == r.status().Number
		})
		if n := r.executed.Load(); n > 51 {
			t.Errorf("it has executed %d commands", n)
		}
	})
}

func TestWhoGetsNoEarlySnapshot(t *testing.T) {
	for name, prepare := range map[string]func(*agingRig){
		"durable":        func(r *agingRig) { r.durable = true },
		"a set interval": func(r *agingRig) { r.policy.Entries = 1000 },
	} {
		t.Run(name, func(t *testing.T) {
			withWorker(t, prepare, func(t *testing.T, r *agingRig) {
				if r.work(15, "1s", 0); r.status().Snapshot != 0 {
					t.Error("it has a snapshot")
				}
			})
		})
	}
}

func TestReplayByAnotherBuildGetsNoEarlySnapshot(t *testing.T) {
	withWorker(t, nil, func(t *testing.T, r *agingRig) {
		r.build = "bbbb"
		r.restart()
		if r.work(15, "1s", 0); r.status().Snapshot != 0 {
			t.Fatal(mark.Unsafe + "the former build can no longer undo the replay")
		}
		r.must(r.node.Accept(r.ctx(time.Minute), "notes"))
		r.eventually("the accepted state has a snapshot", func() bool { return r.status().Snapshot != 0 })
	})
}

func (r *agingRig) feed() *replica.Feed {
	for _, g := range r.node.Replicas() {
		if g.Identity().Name == "notes" {
			f := g.Feed(replica.SpoolLimits{SegmentBytes: 1 << 20})
			r.t.Cleanup(f.Close)
			return f
		}
	}
	r.t.Fatal("the replica does not run")
	return nil
}

func TestLogOutlastsAnOutageOfTheBackup_extended(t *testing.T) {
	withWorker(t, nil, func(t *testing.T, r *agingRig) {
		large := string(bytes.Repeat([]byte("x"), 512<<10))
		r.feed().Drop(1)
		r.work(170, large, time.Second)
		r.restart()
		f := r.feed()
		if _, err := f.WritePiece(t.Context(), 1, f.Applied(), io.Discard); err != nil {
			t.Fatalf("the backup has a gap: %v", err)
		}
		f.Drop(f.Applied().Position)
		if r.work(60, large, time.Second); r.status().First <= 2 {
			t.Error("the log stays although the backup has it")
		}
	})
}

func (r *agingRig) diskUse() (bytes int64) {
	r.must(filepath.Walk(r.node.dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // or it has just been removed
			bytes += info.Size()
		}
		return nil
	}))
	return bytes
}

func TestLightLoadTakesLittleDisk_long(t *testing.T) {
	withWorker(t, func(r *agingRig) { r.followers = 2 }, func(t *testing.T, r *agingRig) {
		most, shortest := int64(0), uint64(1<<63)
		for minute := range 45 {
			r.work(300, "x", time.Second/5)
			if most = max(most, r.diskUse()); minute >= 35 {
				shortest = min(shortest, r.exported())
			}
		}
		if t.Logf("up to %d MB; exports have at least %d commands", most/1e6, shortest); most > 100e6 || shortest < 3000 {
			t.Fail()
		}
	})
}

// withSlowStarts makes each start of the version "plugin:notes@2" call a function, and counts them.
func withSlowStarts(c *NodeConfig, starts *atomic.Int64, start func()) {
	c.Machines = func(_, name string) (fsm.Factory, error) {
		return func(context.Context) (fsm.Machine, error) {
			if name == "plugin:notes@2" {
				starts.Add(1)
				start()
			}
			return &worker{rig: new(agingRig)}, nil
		}, nil
	}
}

func TestFullQueueRepeatsNoTrial(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		var starts atomic.Int64
		var n *rigNode
		r := newRig(t, driver)
		r.tune = func(c *NodeConfig) {
			c.Queues.Proposals = 2
			withSlowStarts(c, &starts, sync.OnceFunc(func() {
				slow := service.Command{Data: []byte("1s")}
				n.ProposeAsync(t.Context(), "notes", []service.Command{slow, slow}, func(int, service.Receipt, error) {})
				time.Sleep(100 * time.Millisecond)
			}))
		}
		n = r.form(1)[0]
		r.create(n, "notes", 1)
		r.propose(n, "notes", "first")
		if _, err := n.Upgrade(r.ctx(time.Minute), "notes", "plugin:notes@2", service.UpgradeOptions{}); err != nil || starts.Load() != 2 {
			t.Errorf("%d starts for a trial and a switch: %v", starts.Load(), err)
		}
	})
}
