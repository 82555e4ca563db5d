package enginetest

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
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
	l.g.ProposeAsync(context.Background(), []service.Command{{Data: crashCommand}, {Data: put(2)}},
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
