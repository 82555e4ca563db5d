package diarchy_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// errands makes a job of each command, and answers it with the outcome.
type errands struct {
	fsm.Base
	fsm.Typed[string, string]
	box fsm.Outbox[uint64]
}

func newErrands(context.Context) (fsm.Machine, error) {
	m := &errands{}
	m.Handle = func(e fsm.Entry, _ string) (string, error) {
		m.box.Add(e.Index)
		return "", fsm.ErrLater
	}
	m.Outbox = m.box.Serve(fsm.OutboxHandlers[uint64]{Done: func(_ fsm.Entry, j fsm.Job[uint64], result []byte) {
		m.Answer(j.Value, fmt.Sprintf("attempt %d: %s", j.Attempts, result))
	}})
	return m, nil
}

func (m *errands) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Capabilities: fsm.Capabilities{Ticks: true, Callers: true}}, nil
}

// onThreeNodes opens a group of errands on three nodes.
func onThreeNodes(t *testing.T, test func(t *testing.T, nodes []*diarchy.Node, groups []*diarchy.Group[string, string])) {
	t.Parallel()
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var nodes []*diarchy.Node
			var join []string
			for i := range 3 {
				c := config(t.TempDir(), fmt.Sprint("n", i), 3, join...)
				c.Machines["errands"] = newErrands
				nodes = append(nodes, open(t, c))
				join = append(join, nodes[i].Addr())
			}
			var groups []*diarchy.Group[string, string]
			for _, n := range nodes {
				g, err := diarchy.OpenGroup[string, string](within(t), n, diarchy.GroupSpec{Name: "errands", Engine: name})
				if err != nil {
					t.Fatal(err)
				}
				groups = append(groups, g)
			}
			test(t, nodes, groups)
		})
	}
}

func TestJobOfAClosedNodeGoesToAnother(t *testing.T) {
	onThreeNodes(t, func(t *testing.T, nodes []*diarchy.Node, groups []*diarchy.Group[string, string]) {
		ctx, ended := within(t), make(chan error, 2)
		go func() {
			ended <- groups[0].Work(ctx, func(ctx context.Context, first string, _ []byte) ([]byte, error) {
				go func() {
					_ = nodes[0].Close()
					ended <- groups[1].Work(within(t), func(_ context.Context, id string, _ []byte) ([]byte, error) {
						return fmt.Append(nil, id == first), nil
					})
				}()
				<-ctx.Done()
				return nil, ctx.Err()
			})
		}()
		if answer, err := groups[2].Propose(ctx, "go"); answer != "attempt 2: true" {
			t.Fatal(answer, err)
		}
		_ = nodes[1].Close()
		for range 2 {
			if err := <-ended; !errors.Is(err, engine.ErrStopped) {
				t.Error(err)
			}
		}
	})
}

func TestWhileLeaderFollowsTheLeadership(t *testing.T) {
	onThreeNodes(t, func(t *testing.T, nodes []*diarchy.Node, _ []*diarchy.Group[string, string]) {
		type reign struct {
			node int
			term uint64
			over <-chan struct{}
		}
		ctx, began, ended := within(t), make(chan reign, 100), make(chan error, len(nodes))
		if err := nodes[0].WhileLeader(ctx, "erands", nil); !errors.Is(err, engine.ErrNoSuchGroup) {
			t.Error(err)
		}
		var running atomic.Int32
		for i, n := range nodes {
			go func() {
				ended <- n.WhileLeader(ctx, "errands", func(ctx context.Context, term uint64) {
					running.Add(1)
					defer running.Add(-1)
					began <- reign{i, term, ctx.Done()}
					<-ctx.Done()
				})
			}()
		}
		first := <-began
		to := (first.node + 1) % len(nodes)
		for nodes[to].Framework().Transfer(ctx, "errands", fmt.Sprint("n", to)) != nil && ctx.Err() == nil {
		}
		<-first.over
		for next := first; next.node != to || next.term <= first.term; {
			select {
			case next = <-began:
			case <-ctx.Done():
				t.Fatal("the function does not run on the new leader, or not with a higher term")
			}
		}
		for _, n := range nodes {
			if err := errors.Join(n.Close(), <-ended); !errors.Is(err, engine.ErrStopped) {
				t.Error(err)
			}
		}
		if running.Load() != 0 {
			t.Error("WhileLeader has returned before its function")
		}
	})
}
