package enginetest

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// needsDisks skips the case if disk faults cannot be injected.
func (c *cluster) needsDisks() {
	if !c.driver.Features.DiskFaults || c.s.Durability == memoryMode {
		c.t.Skip("no disk faults: the engine does not support them, or keeps nothing on disk")
	}
}

// caseDiskHangs: if a leader's disk hangs, the leader hands leadership over and reports the
// problem. The leader must not claim that a write failed if the write may still happen.
// When the disk works again, the replica catches up as a follower.
func caseDiskHangs(c *cluster) {
	c.needsDisks()
	stop := c.load(4)
	old := c.leader()
	old.disk.Set(engine.DiskFault{Slow: time.Hour})
	defer old.disk.Set(engine.DiskFault{})
	now := c.leader(old)
	c.write(put(1))
	c.until("the old leader reports that its disk hangs", func() bool {
		return old.g.Status().Warning != "" && old.g.EngineStatus().Role != engine.RoleLeader
	})
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	if _, err := old.g.Propose(ctx, service.Command{Data: put(9)}); engine.HappenedOf(err) != engine.No {
		c.t.Errorf("a command proposed to a replica whose disk hangs: %v", err)
	}
	cancel()
	if _, err := c.query(old, "key1", service.ReadQuery{}); err == nil {
		c.t.Error(mark.Unsafe + "a replica whose disk hangs answered a linearizable read")
	}
	term := now.g.EngineStatus().Term
	c.sleep(10 * time.Second)
	if s := now.g.EngineStatus(); s.Role != engine.RoleLeader || s.Term != term {
		c.t.Errorf("a follower's hanging disk disturbed the group: %s is %s in term %d, but led in term %d", now.id, s.Role, s.Term, term)
	}
	old.disk.Set(engine.DiskFault{})
	c.awaitCaughtUp()
	c.until("the warning ends when the disk works again", func() bool { return old.g.Status().Warning == "" })
	if n := stop(); n < 20 {
		c.t.Errorf("only %d answers: too little load for this test", n)
	}
}

// caseDiskFails: if a leader's disk refuses a write, the leader stops and reports why. The
// other replicas continue. The replica works again after a restart with a healthy disk.
func caseDiskFails(c *cluster) {
	c.needsDisks()
	stop := c.load(4)
	c.sleep(time.Second)
	old := c.leader()
	old.disk.Set(engine.DiskFault{Broken: true})
	c.leader(old)
	c.sleep(time.Second)
	c.write(put(1))
	c.until("the old leader has stopped", func() bool { return old.g.EngineStatus().Role == engine.RoleStopped })
	if s := old.g.Status(); s.Err == "" {
		c.t.Error("it does not report why it has stopped")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	if _, err := old.g.Propose(ctx, service.Command{Data: put(9)}); engine.HappenedOf(err) != engine.No {
		c.t.Errorf("a command proposed to a replica that has stopped: %v", err)
	}
	cancel()
	old.crash()
	old.disk.Set(engine.DiskFault{})
	old.start()
	c.awaitCaughtUp()
	if n := stop(); n < 20 {
		c.t.Errorf("only %d answers: too little load for this test", n)
	}
}

// caseDiskFull: a leader whose disk is full gives up leadership and acknowledges nothing
// that it has not stored. When the disk has space again, the replica catches up, if
// necessary after a restart.
func caseDiskFull(c *cluster) {
	c.needsDisks()
	stop := c.load(4)
	c.sleep(time.Second)
	old := c.leader()
	old.disk.Set(engine.DiskFault{Full: true})
	c.leader(old)
	c.sleep(3 * time.Second)
	c.write(put(1))
	old.disk.Set(engine.DiskFault{})
	if old.g.EngineStatus().Role == engine.RoleStopped {
		old.crash()
		old.start()
	}
	c.awaitCaughtUp()
	if n := stop(); n < 20 {
		c.t.Errorf("only %d answers: too little load for this test", n)
	}
}

// caseLateClock: if a leader's clock has fallen behind the group's time, the leader reports
// this and hands leadership over. The group's time never goes back.
func caseLateClock(c *cluster) {
	old := c.leader()
	c.write(put(1))
	before := old.g.Status().Time
	old.skew.Store(-int64(time.Minute))
	l := c.leader(old)
	c.write(put(2))
	if s := old.g.Status(); s.Warning == "" {
		c.t.Error("the replica does not warn about its clock")
	}
	if now := l.g.Status().Time; now.Before(before) {
		c.t.Errorf(mark.Unsafe+"the group's time went from %v back to %v", before, now)
	}
	old.skew.Store(0)
	if s := old.g.Status(); s.Warning != "" {
		c.t.Errorf("it still warns although its clock is right: %s", s.Warning)
	}
}

// caseResultTooLarge: an answer over the size limit becomes the same result_gone on
// every replica, also when the command is retried. The command's effect remains.
func caseResultTooLarge(c *cluster) {
	c.limits.ResultBytes = 100
	for _, n := range c.nodes {
		n.closeCleanly()
	}
	for _, n := range c.nodes {
		n.start()
	}
	const want = "result too large (1000 > 100)"
	session := service.SessionID{9}
	command := service.Command{Data: kv.Put("large", longAnswer, 0), Session: service.Session{ID: session, Seq: 1}}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	l := c.leader()
	if err := l.g.OpenSession(ctx, session, service.SessionOptions{}); err != nil {
		c.t.Fatal(err)
	}
	first, gone := l.g.Propose(ctx, command)
	if !errors.Is(gone, engine.ErrResultGone) || !strings.HasSuffix(gone.Error(), want) || first.Duplicate || len(first.Value) > 0 {
		c.t.Fatalf("answer %q %q, %v; want %q", first.Value, first.Err, gone, want)
	}
	for range c.nodes {
		old := c.leader()
		old.crash()
		r, err := c.leader().g.Propose(ctx, command)
		if err != nil && !errors.Is(err, engine.ErrResultGone) {
			c.t.Errorf("retry on %s: %v", c.leader().id, err)
		} else if !r.Duplicate || err == nil || err.Error() != gone.Error() || r.Token != first.Token || !bytes.Equal(r.Value, first.Value) {
			c.t.Errorf(mark.Unsafe+"retry on %s: %+v; the first answer was %+v", c.leader().id, r, first)
		}
		old.start()
		c.awaitCaughtUp()
	}
	c.mustRead("large", string(longAnswer))
}
