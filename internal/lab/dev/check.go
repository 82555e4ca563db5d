package dev

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"
)

// Amount of work of a check, and the time limit of each step. The whole has none, so that a slow host passes.
const (
	stepWithin   = 15 * time.Second
	firstKeys    = 1000
	laterKeys    = 200
	checkClients = 32
)

// check is one run of `diarchy dev --check`. It does the same steps on each group in turn,
// so that differences between the groups are due to their engines.
type check struct {
	r        *Run
	began    time.Time
	subjects []*subject
}

// Check tests every group and returns an error if anything was wrong.
func (r *Run) Check(ctx context.Context) error {
	if r.Nodes < 3 {
		return fmt.Errorf("--check kills a node and continues without it: expected 3 nodes or more, not %d", r.Nodes)
	}
	c := &check{r: r, began: time.Now()}
	return r.runUntilStopped(ctx, func(ctx context.Context) error {
		defer c.close()
		err := c.run(ctx)
		if r.cluster != nil {
			err = errors.Join(err, r.cluster.Panics())
		}
		if err != nil {
			return fmt.Errorf("check failed: %w", err)
		}
		c.figures()
		c.say("all is well")
		return nil
	})
}

func (c *check) say(format string, args ...any) {
	fmt.Fprintf(c.r.Out, "[%5.1fs] %s\n", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

func (c *check) close() {
	for _, s := range c.subjects {
		_ = s.store.close() // safe, because no call is in flight any more
	}
}

// step is a part of the check for one group.
type step struct {
	name string
	do   func(*subject, context.Context) error
}

// phases are the parts of the check. In each phase the groups take turns.
var phases = [][]step{
	{{"write", (*subject).writeFirst}},
	{{"read", (*subject).readAll}},
	{
		{"take a lock, set a timer", (*subject).beginWaiting},
		{"kill the leader", (*subject).killLeader},
		{"write without it", (*subject).writeWithoutLeader},
		{"await the timer", (*subject).awaitExpiry},
		{"pass the lock on", (*subject).passLock},
		{"restart it", (*subject).restart},
	},
	{{"kill a plugin", (*subject).killPlugin}},
	{{"switch the engine and back", (*subject).switchAndBack}},
	{{"write again", (*subject).writeLater}},
	{{"read everything", (*subject).readAll}},
	{{"compare", (*subject).compare}},
}

func (c *check) run(ctx context.Context) error {
	if err := c.start(ctx); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	for _, phase := range phases {
		for _, s := range c.subjects {
			for _, st := range phase {
				if err := s.take(ctx, st); err != nil {
					return fmt.Errorf("group %s: %w", s.group.Name, err)
				}
			}
		}
	}
	return nil
}

// take does a step. Replicas that differ can make any step fail, depending on which of them leads and on
// when the group notices. So after a failure it looks for a difference, and names that first.
func (s *subject) take(ctx context.Context, st step) error {
	limited, cancel := context.WithTimeout(ctx, stepWithin)
	defer cancel()
	err := st.do(s, limited)
	if err == nil {
		return nil
	}
	if !errors.Is(err, errDiffer) {
		if cause := s.c.r.cluster.divergence(ctx, s.group.Name); cause != nil {
			return fmt.Errorf("compare: %w\nthe replicas were compared because a step has failed: %s: %w", cause, st.name, err)
		}
	}
	return fmt.Errorf("%s: %w", st.name, err)
}

func (c *check) start(ctx context.Context) error {
	statuses, err := c.r.start(ctx)
	if err != nil {
		return err
	}
	led := []string{}
	for i, g := range c.r.Groups {
		g.Engine = engineOf(statuses[i])
		s := &subject{c: c, group: g, want: map[string]string{}}
		if s.store, err = openStore(c.r.cluster, g.Name, c.r.Break); err != nil {
			return err
		}
		c.subjects = append(c.subjects, s)
		leader, err := c.r.cluster.Leader(statuses[i])
		if err != nil {
			return err
		}
		led = append(led, fmt.Sprintf("%s (%s) is led by %s", g.Name, g.Engine, leader.Name))
	}
	c.say("%d nodes are up; %s", c.r.Nodes, strings.Join(led, ", "))
	return nil
}

// figures prints the measurements, with the groups side by side.
func (c *check) figures() {
	w := tabwriter.NewWriter(c.r.Out, 0, 4, 3, ' ', 0)
	head := ""
	for _, s := range c.subjects {
		head += "\t" + s.group.Name + " (" + s.group.Engine + ")"
	}
	fmt.Fprintf(w, "\n%s\n", head)
	for i, f := range c.subjects[0].figures {
		line := f.what
		for _, s := range c.subjects {
			line += "\t" + s.figures[i].value
		}
		fmt.Fprintln(w, line)
	}
	fmt.Fprintln(w)
	_ = w.Flush()
}
