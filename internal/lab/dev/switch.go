package dev

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// This file switches the engines of groups, for the page and for the check.

// switchWithin limits the request of a button. The switch itself goes on in the cluster.
const switchWithin = 5 * time.Second

// Engines returns the engines to which a group can switch; none if it is not one of the run's groups.
func (l *Lab) Engines(group string) []string {
	if !slices.ContainsFunc(l.run.Groups, func(g Group) bool { return g.Name == group }) {
		return nil
	}
	return l.run.Engines
}

// Switch begins the switch of a group to another engine.
func (l *Lab) Switch(ctx context.Context, group, engine string) error {
	if !slices.Contains(l.Engines(group), engine) {
		return fmt.Errorf("group %q cannot switch to %q here", group, engine)
	}
	if err := l.run.cluster.needAll("a switch"); err != nil {
		return err
	}
	c, err := client.New(client.Config{Addresses: l.run.cluster.ClientAddrs()})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, switchWithin)
	defer cancel()
	_, err = c.Group(group).SwitchEngine(ctx, client.SwitchOptions{Engine: engine, Durability: "disk"})
	return err
}

const (
	counterKey    = "check/switch"
	switchClients = 4
)

// switchAndBack moves the group to another engine and back, while clients count up.
func (s *subject) switchAndBack(ctx context.Context) error {
	all := s.c.r.Engines
	other := all[(slices.Index(all, s.group.Engine)+1)%len(all)]
	status, err := s.status(ctx)
	if err != nil {
		return err
	}
	spec := status.GetInfo().GetSpec()
	if err := s.store.put(ctx, counterKey, "0"); err != nil {
		return err
	}
	c := &counter{group: s.store.group, last: time.Now()}
	for range switchClients {
		c.all.Go(func() { c.count(ctx) })
	}
	err = s.switchTo(ctx, client.SwitchOptions{Engine: other, Durability: "disk"})
	if err == nil {
		err = s.switchTo(ctx, client.SwitchOptions{Engine: spec.GetEngine(), Durability: spec.GetDurability(), Options: spec.GetOptions()})
	}
	switch unacknowledged := c.stop(); {
	case err != nil && ctx.Err() != nil: // the writes in flight have failed with it, however young they were
		return fmt.Errorf("%w; meanwhile %d writes were acknowledged, the last one %s ago", err, c.added, seconds(time.Since(c.last)))
	case err != nil || unacknowledged != nil:
		return errors.Join(err, unacknowledged)
	}
	if got, _, err := s.store.get(ctx, counterKey); err != nil {
		return err
	} else if got != fmt.Sprint(c.added) {
		return fmt.Errorf(mark.Unsafe+"key %s is %q after %d acknowledged increments", counterKey, got, c.added)
	}
	pause := fmt.Sprintf("%d ms", c.longest.Milliseconds())
	s.say("switched to %s and back during %d writes, each executed once; the longest pause was %s", other, c.added, pause)
	s.note(pause, "engine switched and back: longest pause")
	return nil
}

func (s *subject) switchTo(ctx context.Context, to client.SwitchOptions) error {
	for to.DryRun = true; to.DryRun; { // the feature level of a new cluster may not have risen yet
		rep, err := s.store.group.SwitchEngine(ctx, to)
		if err != nil {
			return err
		}
		if to.DryRun = len(rep.GetObstacles()) > 0; to.DryRun {
			if !notify.Sleep(ctx, 50*time.Millisecond) {
				return fmt.Errorf("it cannot switch to %s: %s", to.Engine, strings.Join(rep.GetObstacles(), "; "))
			}
		}
	}
	to.Wait = true
	if _, err := s.store.group.SwitchEngine(ctx, to); err != nil {
		return fmt.Errorf("the switch to %s has not finished: %w", to.Engine, err)
	}
	return nil
}

// counter is a set of clients that increment one key.
type counter struct {
	group *client.Group
	all   sync.WaitGroup

	mu      sync.Mutex
	stopped bool
	err     error
	added   int
	last    time.Time
	longest time.Duration // between two acknowledgements
}

func (c *counter) count(ctx context.Context) {
	for goOn := true; goOn; {
		_, err := c.group.Propose(ctx, kv.Add(counterKey, 1))
		c.mu.Lock()
		if err != nil {
			c.stopped, c.err = true, fmt.Errorf("a write was not acknowledged: %w", err)
		} else {
			c.added, c.longest, c.last = c.added+1, max(c.longest, time.Since(c.last)), time.Now()
		}
		goOn = !c.stopped
		c.mu.Unlock()
	}
}

// stop waits for the writes in flight, so that each has an outcome.
func (c *counter) stop() error {
	c.mu.Lock()
	c.stopped = true
	c.mu.Unlock()
	c.all.Wait()
	return c.err
}
