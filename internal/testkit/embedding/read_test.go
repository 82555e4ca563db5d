package embedding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func (m *tally) ofX() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.times["x"]
}

// threeTallies returns the leader first.
func threeTallies(t testing.TB, engineName string) ([]*diarchy.Node, []*diarchy.Group[string, int]) {
	return threeOf(t, engineName, newTally)
}

func threeOf(t testing.TB, engineName string, machine fsm.Factory) (nodes []*diarchy.Node, groups []*diarchy.Group[string, int]) {
	var join []string
	for i := range 3 {
		c := config(t.TempDir(), fmt.Sprint(i), 3, join...)
		c.Machines["tally"] = machine
		n := got(diarchy.Open(t.Context(), c))(t)
		t.Cleanup(func() { _ = n.Close() })
		nodes, join = append(nodes, n), append(join, n.Addr())
	}
	for _, n := range nodes {
		groups = append(groups, got(diarchy.OpenGroup[string, int](eventually.Context(t), n, diarchy.GroupSpec{Name: "tally", Engine: engineName}))(t))
	}
	var leader int
	eventually.True(t, "the group has a leader", func() bool {
		_, err := fmt.Sscan(got(groups[0].Leader(t.Context()))(t), &leader)
		return err == nil
	})
	return slices.Concat(nodes[leader:], nodes[:leader]), slices.Concat(groups[leader:], groups[:leader])
}

func TestReadSeesEveryAnsweredCommand_extended(t *testing.T) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := within(t)
			nodes, groups := threeTallies(t, name)
			for i := range 30 {
				times, index, err := groups[0].ProposeWithIndex(ctx, "x")
				if err != nil || index != uint64(times) {
					t.Fatalf("command %d has the index %d, %v", times, index, err)
				}
				if seen := got(diarchy.Read(ctx, groups[i%3], (*tally).ofX))(t); seen != times {
					t.Fatalf(mark.Unsafe+"after command %d, a read has %d", times, seen)
				}
			}
			if m := got(groups[2].Members(ctx))(t); len(m) != 3 || m[1].Name != "1" || !m[1].IsVoter {
				t.Errorf("the members are %+v", m)
			}
			if _, err := diarchy.Read(ctx, groups[0], func(*ported) int { return 0 }); !errors.Is(err, engine.ErrInvalid) {
				t.Errorf("with another type: %v", err)
			}
			got(0, errors.Join(nodes[0].Close(), nodes[1].Close()))(t)
			if seen := got(diarchy.ReadStale(ctx, groups[2], (*tally).ofX))(t); seen != 30 {
				t.Errorf("a stale read has %d", seen)
			}
			brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			defer cancel()
			if _, err := diarchy.Read(brief, groups[2], (*tally).ofX); err == nil {
				t.Error(mark.Unsafe + "a linearizable read succeeds without a quorum")
			}
		})
	}
}

func TestReadIsRefusedWhileTheMachineIsDown(t *testing.T) {
	withOneFSM(t, func(t *testing.T, c diarchy.Config, n *diarchy.Node, g *diarchy.Group[string, int], _ *ported) {
		count := func(p *ported) int64 { return p.count.Load() }
		if seen := got(diarchy.Read(within(t), g, count))(t); seen != 1 {
			t.Errorf("a read has %d", seen)
		}
		got(0, n.Close())(t)
		node := open(t, c).Framework() // its replica cannot use the FSM again
		eventually.True(t, "the read is refused", func() bool {
			err := node.View(within(t), "ported", service.Stale, func(fsm.Machine) { t.Fatal("the function was called") })
			return strings.Contains(fmt.Sprint(err), "restart the process")
		})
	})
}

func BenchmarkRead(b *testing.B) {
	for _, name := range []string{"raft", "vsr"} {
		b.Run(name, func(b *testing.B) {
			_, groups := threeTallies(b, name)
			got(groups[0].Propose(b.Context(), "x"))(b)
			for i, role := range []string{"leader", "follower"} {
				measure := func(what string, read func(context.Context) error) {
					b.Run(role+"/"+what, func(b *testing.B) {
						for ctx := b.Context(); b.Loop(); {
							if err := read(ctx); err != nil {
								b.Fatal(err)
							}
						}
					})
				}
				g := groups[i]
				measure("Query", func(ctx context.Context) error { return g.Query(ctx, nil, new(map[string]int)) })
				measure("Read", func(ctx context.Context) error { _, err := diarchy.Read(ctx, g, (*tally).ofX); return err })
				measure("ReadStale", func(ctx context.Context) error { _, err := diarchy.ReadStale(ctx, g, (*tally).ofX); return err })
			}
		})
	}
}

func TestReadOfATypedState(t *testing.T) {
	ctx, c := within(t), config(t.TempDir(), "a", 1)
	c.Machines = map[string]fsm.Factory{"ledger": newLedger}
	ledger := got(open(t, c).OpenGroup(ctx, diarchy.GroupSpec{Name: "ledger"}))(t)
	got(Pay.Call(ctx, ledger, Transfer{From: "bank", To: "ann", Amount: 10}))(t)
	if balance := got(diarchy.Read(ctx, ledger, func(l *Ledger) int { return l.Balances["ann"] }))(t); balance != 10 {
		t.Errorf("ann has %d", balance)
	}
}
