package runner_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/framework/enginekit/runner"
	"github.com/diarchy/diarchy/storage"
)

// The conformance suite runs in examples/engine-paxos. These tests cover what it does not.

func (m *member) files(visit func(name string, size int64)) {
	_ = storage.WalkDir(m.disk, "/r", func(name string, d fs.DirEntry, err error) error {
		if info, _ := m.disk.Stat(name); err == nil && info != nil && !d.IsDir() {
			visit(name, info.Size())
		}
		return nil
	})
}

// damage flips a bit in the last occurrence of a text in each file.
func (m *member) damage(text string) {
	m.files(func(name string, _ int64) {
		if at := bytes.LastIndex(m.disk.Bytes(name), []byte(text)); at >= 0 {
			m.disk.Flip(name, int64(at), 1)
		}
	})
}

func TestCorruptFilesStopOnlyThatReplica(t *testing.T) {
	for text, want := range map[string]string{"datadata": "of the log is damaged", "statestate": "snapshot is damaged"} {
		withGroup(t, untuned, func(g *group) {
			g.write(10)
			g.snapshot()
			g.write(10)
			f := g.with(engine.RoleFollower)
			g.until("it has the last write", func() bool { return f.through.Load() == 20 })
			g.stop(f)
			f.damage(text)
			err := g.start(f)
			if !engine.IsBeyondRepair(err) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "cannot repair them") {
				g.t.Errorf("%v, want %q", err, want)
			}
			g.write(1)
		})
	}
}

func TestDamageFoundLaterStopsTheReplica(t *testing.T) {
	withGroup(t, untuned, func(g *group) {
		g.write(10)
		g.snapshot()
		f := g.with(engine.RoleFollower)
		f.damage("statestate")
		_, payload, err := f.OpenSnapshot()
		g.must(err)
		defer payload.Close()
		if _, err := io.Copy(io.Discard, payload); err == nil {
			g.t.Error("a damaged snapshot is read without an error")
		}
		g.until("it stops", func() bool { return f.Status().Role == engine.RoleStopped })
		if err := f.Status().Err; err == nil || !strings.Contains(err.Error(), "corrupt") {
			g.t.Errorf("its status has the error %v", err)
		}
	})
}

func TestWithheldSnapshotIsNotSent(t *testing.T) {
	var withhold atomic.Bool
	withhold.Store(true)
	withGroup(t, func(c *engine.Config) { c.Withhold = withhold.Load }, func(g *group) {
		f := g.leaveBehind()
		time.Sleep(10 * time.Second)
		if s := f.Status(); s.Snapshot != 0 {
			g.t.Fatalf("it has a snapshot: %+v", s)
		}
		withhold.Store(false)
		g.until("it has the snapshot", func() bool { return f.through.Load() == 5000 })
	})
}

func TestSnapshotThatDoesNotFitIsRefused(t *testing.T) {
	var room atomic.Int64
	room.Store(249_999)
	withGroup(t, func(c *engine.Config) {
		c.SnapshotFits = func(_ engine.NodeID, bytes int64) bool { return bytes <= room.Load() }
	}, func(g *group) {
		f := g.leaveBehind()
		g.until("it warns", func() bool { return f.Status().Warning == engine.WarningNoRoomForSnapshot })
		f.files(func(name string, _ int64) {
			if bytes.Contains(f.disk.Bytes(name), []byte("statestate")) {
				g.t.Errorf("%s has a part of the snapshot", name)
			}
		})
		room.Add(1)
		g.until("it has the snapshot", func() bool { return f.through.Load() == 5000 && f.Status().Warning == "" })
	})
}

func TestLogGrowsOnlyWithPermission(t *testing.T) {
	var short atomic.Value
	withGroup(t, func(c *engine.Config) {
		self := c.Self
		c.MayGrow = func(int64, int64) bool { return short.Load() != self }
	}, func(g *group) {
		f := g.with(engine.RoleFollower)
		short.Store(f.conf.Self)
		for range 10 {
			g.write(2000)
		}
		g.until("it warns", func() bool { return f.Status().Warning == engine.WarningDiskFull })
		if f.through.Load() == 20_000 {
			g.t.Error("it has stored everything")
		}
		short.Store(engine.NodeID(""))
		g.until("it catches up", func() bool { return f.through.Load() == 20_000 && f.Status().Warning == "" })
	})
}

func TestFullLogThatWaitsForAWriteIsReopened(t *testing.T) {
	var short atomic.Value
	withGroup(t, func(c *engine.Config) {
		self := c.Self
		c.MayGrow = func(int64, int64) bool { return short.Load() != self }
	}, func(g *group) {
		g.write(10)
		l := g.with(engine.RoleLeader)
		short.Store(l.conf.Self)
		l.Propose([]engine.Proposal{{Kind: engine.KindCommand, Data: make([]byte, 4<<20)}})
		<-l.resolved
		time.Sleep(time.Second)
		g.must(l.Snapshot(context.Background(), 10, strings.NewReader("state")))
		g.until("it stops", func() bool { return l.Status().Role == engine.RoleStopped })
		g.stop(l)
		g.must(g.start(l))
	})
}

func TestSlowDisksOnAllNodes(t *testing.T) {
	withGroup(t, func(c *engine.Config) { c.DiskFaults, c.StallAfter = engine.NewDiskFaults(), time.Minute }, func(g *group) {
		g.write(1)
		g.stop(g.with(engine.RoleLeader))
		for _, m := range g.members {
			m.conf.DiskFaults.Set(engine.DiskFault{Slow: 1200 * time.Millisecond})
			defer m.conf.DiskFaults.Set(engine.DiskFault{})
		}
		g.until("a write succeeds", func() bool { return g.tryWrite(1) == 0 })
		for range 10 {
			g.write(1)
		}
	})
}

func TestShortNodeKeepsNoEntriesBeforeItsSnapshot(t *testing.T) {
	withGroup(t, func(c *engine.Config) { c.ShortOfDisk = func() bool { return true } }, func(g *group) {
		g.write(10)
		g.snapshot()
		if s := g.members[0].Status(); s.First != 11 {
			g.t.Errorf("the log begins at %d", s.First)
		}
	})
}

type panicking struct{ protocol.Protocol }

func (panicking) Propose([]protocol.Value) { panic("sorry") }

func TestPanicStopsTheReplicaAndAnswersItsClients(t *testing.T) {
	withGroup(t, untuned, func(g *group) {
		g.restartWith(func(env protocol.Env) protocol.Protocol { return panicking{paxos.Spec.New(env)} })
		l := g.with(engine.RoleLeader)
		l.Propose([]engine.Proposal{{Kind: engine.KindCommand}})
		<-l.resolved
		if s := l.Status(); l.failed.Load() != 1 || s.Role != engine.RoleStopped || s.Err == nil || !strings.Contains(s.Err.Error(), "panics: sorry (at runner_test.go:") {
			g.t.Errorf("status %+v", s)
		}
	})
}

// Durable is a message of a replica to itself.
type Durable struct{}

// scribbling writes after each message from another member.
type scribbling struct {
	protocol.Protocol
	env     protocol.Env
	waiting int
}

func (s *scribbling) Step(from protocol.ID, m any) {
	if m == any(Durable{}) {
		s.waiting--
		return
	}
	s.Protocol.Step(from, m)
	state := s.env.State()
	state.Vote++
	s.env.SetState(state)
	s.env.Send(s.env.Self(), Durable{})
	s.waiting++
}

func (s *scribbling) StepSnapshot(from protocol.ID, m any, snapshot protocol.Snapshot) {
	if s.waiting > 0 {
		panic("a snapshot has overtaken a message to the replica itself")
	}
	s.Protocol.StepSnapshot(from, m, snapshot)
}

func TestSnapshotWaitsForEarlierWrites(t *testing.T) {
	withGroup(t, func(c *engine.Config) { c.DiskFaults = engine.NewDiskFaults() }, func(g *group) {
		g.restartWith(func(env protocol.Env) protocol.Protocol { return &scribbling{Protocol: paxos.Spec.New(env), env: env} }, Durable{})
		f := g.leaveBehind()
		f.conf.DiskFaults.Set(engine.DiskFault{Slow: 100 * time.Millisecond})
		defer f.conf.DiskFaults.Set(engine.DiskFault{})
		g.until("it has the snapshot, or stops", func() bool { return f.through.Load() == 5000 || f.Status().Err != nil })
		g.must(f.Status().Err)
	})
}

func TestTransferNeedsCampaign(t *testing.T) {
	withGroup(t, func(*engine.Config) {}, func(g *group) {
		transfer := func() error { return g.with(engine.RoleLeader).Transfer(context.Background(), "") }
		if g.with(engine.RoleLeader).Status().Handed {
			g.t.Error("an election counts as a transfer")
		}
		g.must(transfer())
		if !g.with(engine.RoleLeader).Status().Handed { // the old leader's node would be put on probation
			g.t.Error("a transfer counts as a failure of the old leader")
		}
		g.restartWith(func(env protocol.Env) protocol.Protocol { return struct{ protocol.Protocol }{paxos.Spec.New(env)} })
		if err := transfer(); !errors.Is(err, engine.ErrUnsupported) || !g.driver.Features.NoTransfer {
			g.t.Errorf("without Campaign: %v, %+v", err, g.driver.Features)
		}
	})
}

func TestInvalidSettings(t *testing.T) {
	d := runner.Driver(paxos.Spec)
	_, invalid := runner.Driver(protocol.Spec{Name: "My-Paxos"}).New(context.Background(), engine.Config{})
	_, joining := d.New(context.Background(), engine.Config{Self: nodeID(1)})
	for want, err := range map[string]error{
		"Spec.Name": invalid, "cannot add members": joining, "no options": d.Check("", map[string]string{"a": "b"}), "not supported": d.Check("memory", nil),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// The heap includes the disks, which are in memory.
func TestMillionCommandsTakeBoundedSpace_long(t *testing.T) {
	withGroup(t, untuned, func(g *group) {
		var diskMax int64
		var heapMax uint64
		for i := 1; i <= 1000; i++ {
			g.write(1000)
			if i%10 != 0 {
				continue
			}
			g.snapshot()
			var disk int64
			g.members[0].files(func(_ string, size int64) { disk += size })
			runtime.GC()
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory)
			diskMax, heapMax = max(diskMax, disk), max(heapMax, memory.HeapAlloc)
			if i%250 == 0 {
				g.t.Logf("after %d commands: %d MiB on one disk, %d MiB of heap", i*1000, disk>>20, memory.HeapAlloc>>20)
			}
		}
		// One copy of the commands has 95 MiB.
		if diskMax > 16<<20 || heapMax > 64<<20 {
			g.t.Errorf("up to %d MiB on one disk, and %d MiB of heap", diskMax>>20, heapMax>>20)
		}
	})
}
