package embedding

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
)

// onThreeNodes opens the group "kv" on three nodes.
func onThreeNodes(t *testing.T, test func(t *testing.T, nodes []*diarchy.Node)) {
	t.Parallel()
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var nodes []*diarchy.Node
			var join []string
			for i := range 3 {
				c := config(t.TempDir(), fmt.Sprint("n", i), 3, join...)
				c.Machines["kv"] = diarchy.NewKV
				nodes = append(nodes, open(t, c))
				join = append(join, nodes[i].Addr())
			}
			for _, n := range nodes {
				if _, err := diarchy.OpenGroup[[]byte, []byte](within(t), n, diarchy.GroupSpec{Name: "kv", Engine: name}); err != nil {
					t.Fatal(err)
				}
			}
			test(t, nodes)
		})
	}
}

func TestWhileLeaderFollowsTheLeadership(t *testing.T) {
	onThreeNodes(t, func(t *testing.T, nodes []*diarchy.Node) {
		type reign struct {
			node int
			term uint64
			over <-chan struct{}
		}
		ctx, began, ended := within(t), make(chan reign, 100), make(chan error, len(nodes))
		if err := nodes[0].WhileLeader(ctx, "vk", nil); !errors.Is(err, engine.ErrNoSuchGroup) {
			t.Error(err)
		}
		var running atomic.Int32
		for i, n := range nodes {
			go func() {
				ended <- n.WhileLeader(ctx, "kv", func(ctx context.Context, term uint64) {
					running.Add(1)
					defer running.Add(-1)
					began <- reign{i, term, ctx.Done()}
					<-ctx.Done()
				})
			}()
		}
		first := <-began
		to := (first.node + 1) % len(nodes)
		for nodes[to].Framework().Transfer(ctx, "kv", fmt.Sprint("n", to)) != nil && ctx.Err() == nil {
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
