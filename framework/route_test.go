package framework_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// refusing is an engine that fails a proposal if the test has an error for it.
type refusing struct {
	engine.Engine
	host    engine.Host
	refusal func(engine.Proposal) error
}

func (e refusing) Propose(batch []engine.Proposal) {
	for _, p := range batch {
		if err := e.refusal(p); err != nil {
			e.host.Resolve([]engine.Outcome{{Ref: p.Ref, Err: err}})
		} else {
			e.Engine.Propose([]engine.Proposal{p})
		}
	}
}

// On every node, each request of a batch gets its own answer, although some of them
// are refused and some must not be forwarded. A command that may have happened is sent once.
func TestRequestsOfOneBatchAreRoutedEachByTheRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var again, maybe atomic.Int64 // how often the leader's engine got these commands
		d := newSharedWorld().driver()
		open := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := open(ctx, c)
			return refusing{e, c.Host, func(p engine.Proposal) error {
				switch last := p.Data[len(p.Data)-1]; {
				case c.Group.Name != "notes" || p.Kind != engine.KindCommand:
				case last == 'a' && again.Add(1) <= 2:
					return engine.ErrNotLeader
				case last == 'm':
					maybe.Add(1)
					return engine.ErrMaybe
				}
				return nil
			}}, err
		}
		r := newRig(t, d)
		nodes := r.form(4)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		leader, followers, others := hosts(t, r, nodes, "notes")
		for _, n := range []*rigNode{leader, followers[0], others[0]} {
			r.propose(n, "notes", "x")
			var elsewhere error
			if n != leader {
				elsewhere = engine.ErrNotLeader
			}
			var answers sync.WaitGroup
			check := func(what string, want ...error) func(int, error) {
				answers.Add(len(want))
				return func(i int, err error) {
					if !errors.Is(err, want[i]) || want[i] != nil && engine.HappenedOf(err) != engine.HappenedOf(want[i]) {
						t.Errorf("%s %d on %s: %v, not %v", what, i, n.name, err, want[i])
					}
					answers.Done()
				}
			}
			again.Store(1)
			maybe.Store(0)
			write := check("command", elsewhere, engine.ErrMaybe, engine.ErrNotLeader, nil) // a stream's command that waited would be overtaken
			n.ProposeAsync(r.ctx(beforeGivenUp), "notes", []service.Command{{Data: []byte("n"), NoForward: true}, {Data: []byte("m")}, {Data: []byte("a")}, {Data: []byte("x")}},
				func(i int, _ service.Receipt, err error) { write(i, err) })
			read := check("read", nil, elsewhere, nil, nil)
			n.QueryAsync(r.ctx(beforeGivenUp), "notes", []service.ReadQuery{{Consistency: service.Stale}, {NoForward: true}, {}, {Consistency: service.FromLeader}},
				func(i int, _ service.Answer, err error) { read(i, err) })
			answers.Wait()
			if again.Load() != 2 || maybe.Load() != 1 {
				t.Errorf("on %s, the refused command was sent %d times, and the unknown one %d times", n.name, again.Load()-1, maybe.Load())
			}
			again.Store(0) // the command of a caller that waits is sent again
			if _, err := n.Propose(r.ctx(beforeGivenUp), "notes", service.Command{Data: []byte("a")}); err != nil || again.Load() != 3 {
				t.Errorf("on %s, after %d attempts: %v", n.name, again.Load(), err)
			}
		}
	})
}

// A node without a replica does not see elections. If it kept naming the leader that it once found, two such nodes that
// have both led could send a client back and forth for ever.
func TestRedirectFollowsTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(4)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		_, followers, others := hosts(t, r, nodes, "notes")
		r.propose(others[0], "notes", "x")
		redirects := []func() error{
			func() error {
				_, err := others[0].Propose(r.ctx(beforeGivenUp), "notes", service.Command{Data: []byte("n"), NoForward: true})
				return err
			},
			func() error {
				_, err := others[0].Query(r.ctx(beforeGivenUp), "notes", service.ReadQuery{NoForward: true})
				return err
			},
		}
		for i, redirect := range redirects {
			next := followers[i]
			if err := next.Transfer(r.ctx(beforeGivenUp), "notes", next.name); err != nil {
				t.Fatal(err)
			}
			r.eventually("the redirect names the new leader", func() bool {
				var e *engine.Error
				return errors.As(redirect(), &e) && e.Leader == next.ID()
			})
		}
	})
}

// outcast is an engine that is no member of its group once "out" is set, and knows no leader.
type outcast struct {
	refusing
	out *atomic.Bool
}

func (e outcast) Status() engine.Status {
	s := e.Engine.Status()
	if e.out.Load() {
		s.Leader, s.Membership = "", engine.Membership{}
	}
	return s
}

// An interrupted 'group remove' leaves a replica that is no member. Its node still serves streams.
func TestStreamPassesByAReplicaThatIsNoMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out sync.Map
		d := newSharedWorld().driver()
		open := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := open(ctx, c)
			is := new(atomic.Bool)
			if c.Group.Name == "notes" {
				out.Store(c.Self, is)
			}
			return outcast{refusing{e, c.Host, func(engine.Proposal) error {
				if is.Load() {
					return engine.ErrNotLeader
				}
				return nil
			}}, is}, err
		}
		r := newRig(t, d)
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		_, followers, _ := hosts(t, r, nodes, "notes")
		r.eventually("the follower has started its engine", func() bool { _, ok := out.Load(followers[0].ID()); return ok })
		is, _ := out.Load(followers[0].ID())
		is.(*atomic.Bool).Store(true)
		answer := make(chan error, 1)
		followers[0].ProposeAsync(r.ctx(beforeGivenUp), "notes", []service.Command{{Data: []byte("y")}}, func(_ int, _ service.Receipt, err error) { answer <- err })
		if err := <-answer; err != nil {
			t.Error(err)
		}
	})
}
