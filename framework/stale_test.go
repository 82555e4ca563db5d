package framework_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// blockingNotes is a notes machine that blocks while its field "silent" is true.
type blockingNotes struct {
	notes
	silent  *atomic.Bool
	asked   chan struct{}
	release chan struct{}
	ended   chan struct{} // gets a value when a blocked query is cancelled
}

func (m *blockingNotes) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if m.silent.Load() {
		m.asked <- struct{}{}
		select {
		case <-m.release:
		case <-ctx.Done():
			m.ended <- struct{}{}
			return nil, ctx.Err()
		}
	}
	return m.notes.Query(ctx, q)
}

// formBlocking starts three nodes with a group of blockingNotes machines. The machine of
// the leader blocks.
func formBlocking(t *testing.T) (r *rig, leader *rigNode, followers []*rigNode, asked, ended chan struct{}) {
	r = newRig(t, newSharedWorld().driver())
	silent := map[string]*atomic.Bool{}
	asked, ended = make(chan struct{}, 10), make(chan struct{}, 10)
	release := make(chan struct{})
	r.tune = func(c *NodeConfig) {
		flag := new(atomic.Bool)
		silent[c.Name] = flag
		c.Machines = func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				return &blockingNotes{silent: flag, asked: asked, release: release, ended: ended}, nil
			}, nil
		}
	}
	nodes := r.form(3)
	t.Cleanup(func() { close(release) })
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "x")
	leader, followers, _ = hosts(t, r, nodes, "notes")
	silent[leader.name].Store(true)
	return r, leader, followers, asked, ended
}

// handOver transfers leadership to the second follower, once that follower is up to
// date.
func handOver(ctx context.Context, r *rig, followers []*rigNode) {
	r.t.Helper()
	var err error
	r.eventually("another leader", func() bool {
		err = followers[0].Transfer(ctx, "notes", followers[1].name)
		return !errors.Is(err, engine.ErrNotCaughtUp)
	})
	if err != nil {
		r.t.Fatal(err)
	}
}

// A read waits for a leader that does not answer. As soon as there is a new leader, that
// leader answers the read, and the old one stops working on it.
func TestReadMovesToNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, followers, asked, ended := formBlocking(t)
		type reply struct {
			a   service.Answer
			err error
		}
		answered := make(chan reply, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go func() {
			a, err := followers[0].Query(ctx, "notes", service.ReadQuery{})
			answered <- reply{a, err}
		}()
		<-asked
		handOver(ctx, r, followers)
		if got := <-answered; got.err != nil || string(got.a.Value) != "x" {
			t.Fatalf("%q, %v", got.a.Value, got.err)
		}
		<-ended
	})
}

// OpenSession must move to a new leader, like a read.
func TestOpenSessionMovesToNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, leader, followers, asked, _ := formBlocking(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go func() { _, _ = leader.Propose(ctx, "notes", service.Command{Data: []byte("y")}) }()
		<-asked // the old leader's machine is blocked now
		last := func() engine.Position {
			s, err := leader.LocalStatus("notes")
			if err != nil {
				t.Fatal(err)
			}
			return s.Last
		}
		before := last()
		opened := make(chan error, 1)
		go func() {
			opened <- followers[0].OpenSession(ctx, "notes", service.SessionID{1}, service.SessionOptions{})
		}()
		r.eventually("the leader has the session in its log", func() bool { return last() > before })
		handOver(ctx, r, followers)
		if err := <-opened; err != nil {
			t.Fatal(err)
		}
	})
}

// Apply blocks while the field "silent" is true.
func (m *blockingNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if m.silent.Load() {
		m.asked <- struct{}{}
		<-m.release
	}
	return m.notes.Apply(ctx, b, results)
}
