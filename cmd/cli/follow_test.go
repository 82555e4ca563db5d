package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
)

// The outcomes of a cell. Each is goesOn, or the codes with which a subscriber may end. There are
// several codes where it depends on which request meets the event.
const (
	goesOn    = "goes on"
	ended     = "other_history"
	destroyed = "no_such_group|other_history|stopped"
	cutOff    = "no_quorum|not_leader|deadline"
)

// A followEvent is a column of the table in docs/reference/http-api.md.
type followEvent struct {
	name string
	// groups are followed through the node n3. Each name has the engine, and then whether n3
	// "follows", "leads" or has "none" of the replicas.
	groups []string
	alone  bool // clients reach no other node than n3
	happen func(*followCluster)
	// want is the outcome for a subscriber that was connected during the event, or that was away.
	want func(kind followKind, retries, away bool) string
}

var followEvents = []followEvent{
	{name: "rest", groups: []string{"raft-follows", "vsr-follows", "vsr-leads"},
		happen: func(*followCluster) { time.Sleep(time.Minute) }, // idleness is the event
		want:   func(followKind, bool, bool) string { return goesOn }},
	{name: "restore", groups: []string{"raft-follows", "vsr-none"}, happen: (*followCluster).restore,
		want: func(kind followKind, _, _ bool) string { return pick(kind == rereads, goesOn, ended) }},
	{name: "create again", groups: []string{"vsr-follows", "raft-none"}, happen: (*followCluster).createAgain,
		want: func(kind followKind, _, away bool) string {
			if kind == rereads {
				return pick(away, goesOn, goesOn+"|"+destroyed)
			}
			return pick(away, ended, pick(kind == tails, "no_such_group", destroyed))
		}},
	{name: "compaction", groups: []string{"vsr-follows"}, happen: (*followCluster).compact,
		want: func(kind followKind, _, away bool) string {
			return pick(away && (kind == watches || kind == tails), "compacted", goesOn)
		}},
	{name: "cut off", groups: []string{"raft-follows", "raft-leads", "vsr-follows", "vsr-leads", "vsr-none"}, happen: (*followCluster).cut,
		want: func(_ followKind, retries, _ bool) string { return pick(retries, goesOn, cutOff) }},
	{name: "cut off with the client", groups: []string{"vsr-follows", "vsr-none"}, alone: true, happen: (*followCluster).cut,
		want: func(_ followKind, retries, _ bool) string { return pick(retries, "no_quorum", cutOff) }},
	{name: "cut off and create again", groups: []string{"vsr-follows"}, happen: func(c *followCluster) { c.cut(); c.createAgain() },
		want: func(kind followKind, retries, _ bool) string {
			return pick(retries, pick(kind == rereads, goesOn, ended)+"|no_such_group", cutOff)
		}},
}

func pick(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}

// TestFollowersAreTold_extended has every way to follow a group meet every event. Each subscriber must go on
// without a gap, or end with the documented error.
func TestFollowersAreTold_extended(t *testing.T) {
	// Commands listen for signals. The first to do so starts a goroutine of the runtime, which
	// must not be in a bubble.
	_, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	stop()
	for _, e := range followEvents {
		t.Run(e.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, e.test)
		})
	}
}

func (e followEvent) test(t *testing.T) {
	c := newFollowCluster(t, e)
	marks := map[string]subscriber{}
	for _, group := range e.groups {
		for range 20 { // so that a new group stays below this one's number
			c.put(group, "other", nil)
		}
		c.put(group, "k", []byte("<first>"))
		c.subscribe(c.mark(group), false)
	}
	c.step("<before>")
	for _, group := range e.groups {
		marks[group] = c.mark(group)
	}
	e.happen(c)
	for _, group := range e.groups {
		c.put(group, "k", []byte("<after>"))
		c.put(group, "k", []byte("<last>"))
		c.subscribe(marks[group], true)
	}
	for _, r := range c.runs {
		got := r.await(c.ctx, "<last>")
		if want := e.want(r.kind, r.retries, r.away); !slices.Contains(strings.Split(want, "|"), got) {
			t.Errorf("%s: %s (%v), expected %s", r.name, got, r.failure(), want)
		}
		sawAfter := r.has("<after>")
		if streams := r.kind == watches || r.kind == tails; streams && sawAfter != (got == goesOn) {
			t.Errorf("%s: %s, but the first write after the event was seen: %t", r.name, got, sawAfter)
		}
	}
}

// followCluster is three nodes in a bubble, each with its client port.
type followCluster struct {
	*noderig.Cluster
	t       *testing.T
	ctx     context.Context
	event   followEvent
	nodes   []*inprocess.Member
	isCut   bool
	runs    []*followRun
	running sync.WaitGroup
}

func newFollowCluster(t *testing.T, e followEvent) *followCluster {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	c := &followCluster{Cluster: noderig.New(t), t: t, ctx: ctx, event: e}
	for _, name := range []string{"n1", "n2", "n3"} {
		c.nodes = append(c.nodes, c.Serve(framework.NodeConfig{
			Name: name, Engines: engines,
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			},
		}, server.Config{RequestTimeout: 7 * time.Second}))
	}
	t.Cleanup(func() { cancel(); c.running.Wait(); c.nodes[2].Faults.Clear() })
	c.Form()
	for _, group := range e.groups {
		c.create(group)
	}
	return c
}

func (c *followCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// dial connects a subscriber to a node.
func (c *followCluster) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if c.event.alone && addr != c.nodes[2].Info.ClientAddr {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.EHOSTUNREACH}
	}
	return c.Dial(ctx, network, addr)
}

func (c *followCluster) create(group string) {
	kind, role, _ := strings.Cut(group, "-")
	spec := service.GroupSpec{Name: group, Engine: kind, Machine: "builtin:kv", Replicas: 3}
	if role == "none" || c.isCut {
		spec.Replicas, spec.Nodes = 2, []engine.NodeID{c.nodes[0].Info.ID, c.nodes[1].Info.ID}
	}
	n, leader := c.nodes[0].Node, c.nodes[0].Info
	if role == "leads" {
		leader = c.nodes[2].Info
	}
	_, err := n.Ensure(c.ctx, spec)
	c.must(err)
	eventually.NoError(c.t, leader.Name+" leads "+group, func() error {
		if s, _ := n.LocalStatus(group); s.Leader == leader.ID {
			return nil
		}
		return errors.Join(errors.New("not yet"), n.Transfer(c.ctx, group, leader.Name))
	})
}

func (c *followCluster) put(group, key string, value []byte) {
	eventually.NoError(c.t, "a write to "+group, func() error {
		ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
		defer cancel()
		_, err := c.nodes[0].Node.Propose(ctx, group, service.Command{Data: kv.Put(key, value, 0)})
		return err
	})
}

// step writes a value, and waits until all subscribers have seen it.
func (c *followCluster) step(value string) {
	for _, group := range c.event.groups {
		c.put(group, "k", []byte(value))
	}
	for _, r := range c.runs {
		if got := r.await(c.ctx, value); got != goesOn {
			c.t.Fatalf("%s has not seen %s: %s (%v)", r.name, value, got, r.failure())
		}
	}
}

// mark returns a subscriber that has seen the group's present state.
func (c *followCluster) mark(group string) subscriber {
	w := kv.ContinueWatch("k", false, kv.Position{})
	a, err := c.nodes[0].Node.Query(c.ctx, group, service.ReadQuery{Data: w.Query()})
	c.must(err)
	_, err = w.Answer(a.Value, a.Token.History)
	c.must(err)
	return subscriber{
		addr: c.nodes[2].Info.ClientAddr, dial: c.dial, web: c.HTTP, node: c.nodes[2].Node,
		group: group, seen: a.Token, position: w.Position().String(),
	}
}

func (c *followCluster) restore() {
	for _, group := range c.event.groups {
		var backup bytes.Buffer
		_, err := c.nodes[0].Node.Backup(c.ctx, group, &backup)
		c.must(err)
		_, err = c.nodes[0].Node.Restore(c.ctx, group, &backup, service.RestoreOptions{})
		c.must(err)
		c.awaitN3(group)
	}
}

func (c *followCluster) createAgain() {
	for _, group := range c.event.groups {
		eventually.NoError(c.t, group+" is destroyed", func() error {
			if err := c.nodes[0].Node.DestroyGroup(c.ctx, group, group); !errors.Is(err, engine.ErrNoSuchGroup) {
				return err
			}
			return nil
		})
		c.create(group)
		c.awaitN3(group)
	}
}

// awaitN3 waits until n3 reads a group in its new history, unless n3 is cut off.
func (c *followCluster) awaitN3(group string) {
	eventually.True(c.t, "n3 knows the new history of "+group, func() bool {
		if c.isCut {
			return true
		}
		s, _ := c.nodes[0].Node.LocalStatus(group)
		_, err := c.nodes[2].Node.Query(c.ctx, group, service.ReadQuery{Data: kv.GetQuery("k"), Consistency: service.Stale, After: service.Token{History: s.History}})
		return err == nil
	})
}

// compact writes more than a replica keeps for tails and watches, and compacts the logs.
func (c *followCluster) compact() {
	group := c.event.groups[0]
	c.step("<lost>") // a watch that has lost only the changes of other keys goes on
	for half := range 2 {
		for range 5 {
			c.put(group, "other", bytes.Repeat([]byte("x"), 900<<10))
		}
		c.step(fmt.Sprintf("<half%d>", half))
	}
	for _, m := range c.nodes {
		_, err := m.Node.TakeSnapshot(c.ctx, group)
		c.must(err)
	}
}

func (c *followCluster) cut() {
	for _, m := range c.nodes[:2] {
		c.nodes[2].Faults.Cut(m.Info.ID, streamnet.BothWays)
		c.nodes[2].Miss(m)
		m.Miss(c.nodes[2])
	}
	c.isCut = true
}

// followRun is one running subscriber.
type followRun struct {
	name          string
	kind          followKind
	retries, away bool
	changed       *notify.Signal

	mu     sync.Mutex
	values []string
	err    error
}

var markedValue = regexp.MustCompile(`<\w+>`)

// subscribe starts a subscriber of each way.
func (c *followCluster) subscribe(mark subscriber, away bool) {
	for _, way := range ways {
		r := &followRun{kind: way.kind, retries: way.retries, away: away, changed: notify.New()}
		r.name = fmt.Sprintf("%s of %s, %s", way.name, mark.group, pick(away, "away", "connected"))
		s := mark
		if !away {
			s.seen.History = engine.UUID{}
		}
		s.saw = func(data []byte) { r.note(string(markedValue.Find(data[:min(len(data), 200)])), nil) }
		s.read = func() {
			if a, err := c.nodes[0].Node.Query(c.ctx, s.group, service.ReadQuery{Data: kv.GetQuery("k")}); err == nil {
				s.saw(a.Value)
			}
		}
		c.runs = append(c.runs, r)
		c.running.Go(func() { r.note("", way.follow(&s, c.ctx)) })
	}
}

func (r *followRun) note(value string, err error) {
	r.mu.Lock()
	r.values, r.err = append(r.values, value), err
	r.mu.Unlock()
	r.changed.Raise()
}

func (r *followRun) has(value string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.values, value)
}

func (r *followRun) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// await returns goesOn when the subscriber has seen the value, or the code of its error.
func (r *followRun) await(ctx context.Context, value string) string {
	for {
		changed := r.changed.Wait()
		switch err := r.failure(); {
		case r.has(value):
			return goesOn
		case err != nil:
			return cmp.Or(client.CodeOf(err), string(engine.AsError(err).Code))
		case ctx.Err() != nil:
			return "silent"
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
