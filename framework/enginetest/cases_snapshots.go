package enginetest

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

func (c *cluster) snapshot(n *node) service.SnapshotReport {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	rep, err := n.g.Snapshot(ctx)
	if err != nil {
		c.t.Fatalf("%s: snapshot: %v", n.id, err)
	}
	return rep
}

func caseSnapshotRestart(c *cluster) {
	c.fill(500)
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		if rep := c.snapshot(n); n.g.EngineStatus().Snapshot != rep.Position {
			c.t.Errorf("%s: snapshot at %d, the engine says %d", n.id, rep.Position, n.g.EngineStatus().Snapshot)
		}
	}
	c.write(put(1))
	for _, n := range c.nodes {
		n.crash()
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.mustRead("key1", "value1")
	c.write(put(2))
}

// caseCatchUpBySnapshot: a replica is down until the other replicas have discarded the
// entries that the stopped replica needs.
func caseCatchUpBySnapshot(c *cluster) {
	f := c.follower()
	f.crash()
	c.fill(12_000) // more entries than an engine keeps for slow followers
	for filled := 12_000; c.compacted() < 100; filled += 2000 {
		if filled > 300_000 {
			c.t.Fatalf("the log still begins before position 100, after %d commands and many snapshots: set Start.Options so that the engine keeps less, or skip this case", filled)
		}
		c.fill(2000)
		for _, n := range c.live() {
			c.awaitCaughtUp(n)
			c.snapshot(n)
		}
	}
	f.start()
	c.awaitCaughtUp()
	if s := f.g.EngineStatus(); s.Snapshot == 0 {
		c.t.Errorf("it caught up without a snapshot: the test proves nothing\n%s", c.describe())
	}
	// Make f the leader. This succeeds only if f has all committed entries.
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	switch {
	case c.s.Driver.Features.NoTransfer:
	case c.s.Real:
		c.transferTo(f) // transferTo retries, because one transfer may time out on a busy computer
	default:
		if err := c.leader().g.Transfer(ctx, f.id); err != nil {
			c.t.Error(err)
		}
	}
	c.write(put(1))
	if !c.s.Driver.Features.HasFixedMembers() {
		c.addLearner() // a new member starts with nothing, so it needs a snapshot too
	}
	c.awaitCaughtUp()
}

// compacted returns the position below which every running replica has discarded its log.
func (c *cluster) compacted() engine.Position {
	least := ^engine.Position(0)
	for _, n := range c.live() {
		least = min(least, n.g.EngineStatus().First)
	}
	return least
}

func caseSnapshotsUnderLoad(c *cluster) {
	stop := c.load(6)
	var wg sync.WaitGroup
	for _, n := range c.nodes {
		wg.Go(guard(c.t, func() {
			for range 10 {
				c.snapshot(n)
				c.sleep(50 * time.Millisecond)
			}
		}))
	}
	wg.Wait()
	l := c.leader()
	l.crash()
	c.leader()
	l.start()
	stop()
}

// stage stores a backup on the leader, and then on the other given nodes. Each node checks
// it first.
func (c *cluster) stage(l *node, archive []byte, others ...*node) [32]byte {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	hash, _, err := l.g.StageRestore(ctx, bytes.NewReader(archive))
	if err != nil {
		c.t.Fatal(err)
	}
	for _, n := range others {
		if n == l {
			continue
		}
		r, err := l.g.OpenStaged(hash)
		if err != nil {
			c.t.Fatal(err)
		}
		if err := n.g.StagePayload(ctx, hash, r); err != nil {
			c.t.Fatal(err)
		}
		_ = r.Close()
	}
	return hash
}

func caseRestoreBackup(c *cluster) {
	c.write(put(1))
	var archive bytes.Buffer
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	l := c.leader()
	if _, err := l.g.Backup(ctx, &archive); err != nil {
		c.t.Fatal(err)
	}
	token := c.write(put(2)).Token
	late := c.follower()
	late.crash()
	l = c.leader()
	hash := c.stage(l, archive.Bytes(), c.live()...)
	if _, err := l.g.RestoreStaged(ctx, hash, false); err != nil {
		c.t.Fatal(err)
	}
	late.start() // the node fetches the payload when it reaches the restore entry, or gets a snapshot
	c.mustRead("key1", "value1")
	c.mustRead("key2", "")
	if _, err := c.query(c.leader(), "key1", service.ReadQuery{After: token}); !errors.Is(err, engine.ErrOtherHistory) {
		c.t.Errorf("a token of the old history: %v", err)
	}
	if r := c.write(put(3)); r.Token.Number <= token.Number || r.Token.History == token.History {
		c.t.Errorf(mark.Unsafe+"after the restore: %+v, before it: %+v", r.Token, token)
	}
	c.awaitCaughtUp()
}
