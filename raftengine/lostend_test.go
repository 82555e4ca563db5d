package raftengine

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/hashicorp/raft"
)

// checkNobodyLeads waits long enough for elections and fails if one of the replicas leads.
func checkNobodyLeads(t *testing.T, why string, ns ...*node) {
	t.Helper()
	time.Sleep(time.Minute)
	for _, n := range ns {
		if s := n.E.Status(); s.Role == engine.RoleLeader {
			t.Errorf("%s leads: %s", n.ID, why)
		}
	}
}

// A single voter that lost its newest entry would elect itself without that entry. So the voter
// starts only when a learner has sent the entry back.
func TestSingleVoterKeepsTheEndOfItsLog(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n, learner := c.Leader(), c.add(t.TempDir(), nil)
		learner.Start()
		if err := n.E.Change(n.ctx(within), engine.Change{Op: engine.AddLearner, Node: learner.ID}, 0); err != nil {
			t.Fatal(err)
		}
		learner.Host.UntilThrough(n.Write("before", "entry-last"))
		waitForLogEnd()
		c.Close()
		flip(t, n, "entry-last")
		if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Fatalf("without the learner: %v", err)
		}
		learner.Start()
		n.Start()
		n.Host.UntilThrough(c.Leader(n).Write("after"))
		if got := strings.Join(n.Host.Data(), " "); got != "before entry-last after" {
			t.Errorf("it received %s", got)
		}
	})
}

// firstAppend calls a function after the first append.
type firstAppend struct {
	backend
	once sync.Once
	f    func()
}

func (b *firstAppend) StoreLogs(logs []*raft.Log) error {
	defer b.once.Do(b.f)
	return b.backend.StoreLogs(logs)
}

// A replica that has lost all its data learns from the first entries that it is a voter. It may
// have acknowledged later entries before the loss, so it must not vote until it has the whole
// log.
func TestReplicaWithPartOfTheLogDoesNotVote(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		behind, wiped := c.Others(l)[0], c.Others(l)[1]
		behind.Host.UntilThrough(l.Write(numbered("x", 2*maxAppendEntries)...))
		behind.Stop()
		l.Write("acknowledged by two")
		behind.hooks.parts = deaf // it confirms the leader, and gets no entry
		behind.Start()
		time.Sleep(time.Second)
		wiped.empty()
		wiped.hooks.backend = func(b backend) backend { return &firstAppend{backend: b, f: wiped.Cut} }
		wiped.Start()
		c.Until("it has part of the log", func() bool { _, last := wiped.E.store.bounds(); return last > 0 })
		l.Stop()
		wiped.Heal()
		behind.Stop()
		behind.hooks.parts = nil
		behind.Start()
		checkNobodyLeads(t, "with the vote of a replica that has lost acknowledged entries", behind, wiped)
		l.Start()
		last := c.Leader().Write("after")
		for _, n := range c.Nodes {
			n.Host.UntilThrough(last)
		}
		c.Until("it votes again", func() bool { _, lost := wiped.E.healer.LostEnd.Get(); return !lost })
	})
}

// A journal that has lost its shared log lacks any number of entries. The end that it finds says nothing about them.
func TestReplicaWithoutItsSharedLogDoesNotVote(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		behind, lost := c.Others(l)[0], c.Others(l)[1]
		lost.Stop()
		log := sharedlog.New(sharedlog.Config{FS: storage.OS, Dir: t.TempDir(), ActiveMin: 1})
		if err := log.Open(); err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		lost.Config.SetSharedLog(log)
		lost.Start()
		for log.Stats().Writes == 0 {
			lost.Host.UntilThrough(l.Write("x"))
		}
		behind.Host.UntilThrough(l.Write(numbered("x", 2*maxAppendEntries)...))
		behind.Faults.Cut(l.ID, streamnet.BothWays)
		l.Write("acknowledged by two")
		image := filepath.Join(t.TempDir(), "image")
		if err := os.CopyFS(image, os.DirFS(lost.Config.Dir)); err != nil {
			t.Fatal(err)
		}
		lost.Stop()
		lost.Config.Dir = image
		lost.hooks.backend = func(b backend) backend { return &firstAppend{backend: b, f: lost.Cut} }
		lost.Start()
		c.Until("it has part of the log", func() bool { _, last := lost.E.store.bounds(); return last > 0 })
		time.Sleep(time.Second)
		l.Stop()
		behind.Stop() // the cut only delays what the leader has sent
		lost.Heal()
		behind.Heal()
		behind.Start()
		checkNobodyLeads(t, "with the vote of a replica that has lost acknowledged entries", behind, lost)
		l.Start()
		lost.Host.UntilThrough(c.Leader().Write("after"))
		c.Until("it votes again", func() bool { _, isLost := lost.E.healer.LostEnd.Get(); return !isLost })
	})
}

// The snapshot counts as the end of the log if the log is empty.
func TestSnapshotCountsAsEndOfLog(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.option(trailingLogsOption, "0").Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Stop()
		for _, s := range []string{"a", "b"} {
			l.Write(s)
			l.Snapshot(s)
		}
		f.Start()
		f.Host.Until("an install", func() bool { return len(f.Host.Installs()) > 0 })
		c.Close()
		f.Start()
		if got, want := f.E.healer.LastEntry(), f.E.snaps.Newest().Index; got.Term == 0 || got.Index < want || want == 0 {
			t.Errorf("it says that its log ends at %+v, its snapshot at %d", got, want)
		}
	})
}

// Each request is refused by itself: a candidate may skip the pre-votes.
func TestRequestsThatALostEndRefuses(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.inMemory()
		n := c.addStarted()
		for _, req := range []any{&raft.RequestVoteRequest{LastLogTerm: 9}, &raft.RequestPreVoteRequest{LastLogTerm: 9}, newTimeoutNow()} {
			if !n.E.refuseForLostEnd(raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)}) {
				t.Errorf("raft gets a %T", req)
			}
		}
	})
}
