package enginetest

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/level"
)

// caseDeadly: if a command crashes every machine, all machines halt just before that
// command. The replicas still store entries, vote and elect a leader, even after all
// replicas were restarted. Once the group has decided to skip the command, it serves again
// and has executed all other commands.
func caseDeadly(c *cluster) {
	c.fill(200)
	c.write(put(1))
	l := c.leader()
	done := make(chan error, 2)
	ctx, cancel := context.WithTimeout(context.Background(), 10*within)
	defer cancel()
	l.g.ProposeAsync(ctx, []service.Command{{Data: crashCommand}, {Data: put(2)}},
		func(_ int, _ service.Receipt, err error) { done <- err })
	for range 2 {
		if err := <-done; engine.HappenedOf(err) != engine.Maybe {
			c.t.Errorf("a command that was committed but not executed: %v", err)
		}
	}
	number := c.awaitHalted()
	c.sleep(10 * time.Second)
	terms := c.newestTerm()
	c.sleep(10 * time.Second)
	if now := c.newestTerm(); now != terms {
		c.t.Errorf("the term went from %d to %d, although no replica has a working machine", terms, now)
	}
	for _, n := range c.nodes {
		n.closeCleanly()
	}
	for _, n := range c.nodes {
		n.start()
	}
	if again := c.awaitHalted(); again != number {
		c.t.Errorf(mark.Unsafe+"halted at command %d, and after a restart at %d", number, again)
	}
	c.skipCommand(number)
	c.mustRead("key1", "value1")
	c.mustRead("key2", "value2")
	c.write(put(3))
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		if s := n.g.Status(); !slices.Equal(s.Skipped, []uint64{number}) {
			c.t.Errorf(mark.Unsafe+"%s: reports the skipped commands %v, expected only %d", n.id, s.Skipped, number)
		}
	}
}

// caseSkipped: a group that skips goes on without a command that throws. The leader does that only if the
// command's entry has the term that its status shows.
func caseSkipped(c *cluster) {
	c.skips.Store(true)
	c.write(put(1))
	l := c.leader()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	r, err := l.g.Propose(ctx, service.Command{Data: crashCommand})
	if err != nil || !fsm.IsSkipped(r.Err) {
		c.t.Fatalf("a command that throws: %q, %v", r.Err, err)
	}
	c.write(put(2))
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		if s := n.g.Status(); !slices.Equal(s.Skipped, []uint64{r.Token.Number}) || s.Machine.Restarts > 1 {
			c.t.Errorf("%s: has skipped the commands %v, with %d restarts", n.id, s.Skipped, s.Machine.Restarts)
		}
	}
}

// level is GroupConfig.ClusterLevel.
func (c *cluster) level() int {
	if c.skips.Load() {
		return level.Skips
	}
	return level.Min
}

// awaitHalted waits until every machine has halted at the same command and a leader refuses
// new commands. It returns the command's number.
func (c *cluster) awaitHalted() (number uint64) {
	c.t.Helper()
	c.until("every machine is halted", func() bool {
		number = 0
		for _, n := range c.nodes {
			s := n.g.Status().Machine
			if s.State != "halted" || number != 0 && s.Halted.Number != number {
				return false
			}
			number = s.Halted.Number
		}
		return true
	})
	c.until("a leader refuses commands", func() bool {
		for _, n := range c.nodes {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_, err := n.g.Propose(ctx, service.Command{Data: put(4)})
			cancel()
			if errors.Is(err, engine.ErrHalted) {
				return true
			}
		}
		return false
	})
	return number
}

// skipCommand makes the group skip a command, through its leader.
func (c *cluster) skipCommand(number uint64) {
	c.t.Helper()
	c.until("the group skips the command", func() bool {
		for _, n := range c.nodes {
			ctx, cancel := context.WithTimeout(context.Background(), within)
			err := n.g.Resolve(ctx, service.Resolution{At: number, Skip: true})
			cancel()
			if err == nil {
				return true
			}
		}
		return false
	})
}

// newestTerm returns the newest term that any replica knows.
func (c *cluster) newestTerm() (newest engine.Term) {
	for _, n := range c.nodes {
		newest = max(newest, n.g.EngineStatus().Term)
	}
	return newest
}
