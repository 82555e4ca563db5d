package replica

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/prometheus/client_golang/prometheus"
)

// A committed command waits for a hung machine. When leadership has been transferred, the
// command's caller gets ErrMaybe and can retry at the new leader.
func TestCallersOfAHungMachineAreReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(5)}, nil)
		r.engine.OnTransfer = func(int) error { r.engine.Lead(false); return nil }
		_, unblock := r.shared.block("apply", false)
		defer unblock()
		start := time.Now()
		_, err := r.g.Propose(context.Background(), service.Command{Data: num(1)})
		if waited := time.Since(start); !errors.Is(err, engine.ErrMaybe) || waited > 2*time.Second {
			t.Errorf("after %s: %v", waited, err)
		}
	})
}

// slowMachine is a machine that needs a fixed time for each command.
type slowMachine struct {
	fsm.Machine
	each    time.Duration
	batches *[]int
}

func (slowMachine) MayAnswerMuch([]byte) bool { return false }

func (l slowMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	*l.batches = append(*l.batches, len(b.Entries))
	time.Sleep(l.each * time.Duration(len(b.Entries)))
	return l.Machine.Apply(ctx, b, results)
}

func TestBatchSizeForASlowMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var batches []int
		r := newRig(t, func(r *rig) {
			r.cfg.Dir = ""
			r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
				m, err := r.shared.factory(ctx)
				return slowMachine{m, 10 * time.Millisecond, &batches}, err
			}
		})
		synctest.Wait()
		r.engine.Hold()
		const commands = 2000
		answered := make(chan error, commands)
		cs := make([]service.Command, commands)
		for i := range cs {
			cs[i].Data = num(1)
		}
		r.g.ProposeAsync(context.Background(), cs, func(_ int, _ service.Receipt, err error) { answered <- err })
		r.engine.Release()
		for range commands {
			if err := <-answered; err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range batches[1:] {
			if n > 25 { // 25 commands take a quarter of a second
				t.Errorf("the batch has %d commands, the first batch had %d", n, batches[0])
			}
		}
	})
}

func TestMetricsCountHungMachinesSeparately(t *testing.T) {
	m := newGroupMetrics()
	m.lost(fmt.Errorf("%w: %w", fsm.ErrLost, fsm.ErrHung))
	m.lost(fsm.ErrLost)
	m.lost(fsm.ErrLost)
	if hung, died := counted(t, m.hung), counted(t, m.died); hung != 1 || died != 2 {
		t.Errorf("%v hung, %v died", hung, died)
	}
}

func counted(t *testing.T, c prometheus.Collector) float64 {
	t.Helper()
	r := prometheus.NewRegistry()
	if err := r.Register(c); err != nil {
		t.Fatal(err)
	}
	found, err := r.Gather()
	if err != nil || len(found) != 1 {
		t.Fatalf("%v, %v", found, err)
	}
	return found[0].GetMetric()[0].GetCounter().GetValue()
}
