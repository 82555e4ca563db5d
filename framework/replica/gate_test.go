package replica

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// gatedEngine records the batches that it gets. During the first one, it calls a function.
type gatedEngine struct {
	got    [][]uint64
	during func()
}

func (e *gatedEngine) propose(batch []engine.Proposal) {
	if f := e.during; f != nil {
		e.during = nil
		f()
	}
	var refs []uint64
	for _, p := range batch {
		refs = append(refs, p.Ref)
	}
	e.got = append(e.got, refs)
}

func TestGateHoldsProposals(t *testing.T) {
	g := &newPending(QueueLimits{}).gate
	e := &gatedEngine{}
	e.during = func() { g.propose(e, []engine.Proposal{{Ref: 4}}) }
	g.close()
	g.propose(e, []engine.Proposal{{Ref: 1}})
	g.propose(e, []engine.Proposal{{Ref: 2}, {Ref: 3}})
	if len(e.got) > 0 {
		t.Fatalf("the engine got %v while the gate was closed", e.got)
	}
	g.open(e)
	g.propose(e, []engine.Proposal{{Ref: 5}})
	g.close()
	g.open(e) // nothing is held
	g.propose(e, []engine.Proposal{{Ref: 6}})
	if want := [][]uint64{{1, 2, 3}, {4}, {5}, {6}}; !slices.EqualFunc(e.got, want, slices.Equal) {
		t.Errorf("the engine got %v, not %v", e.got, want)
	}
}

// The timer and the applier may open the gate at the same time. The proposals keep their order.
func TestGateOpenedTwice(t *testing.T) {
	g := &newPending(QueueLimits{}).gate
	e := &gatedEngine{}
	e.during = func() {
		g.propose(e, []engine.Proposal{{Ref: 2}})
		g.pass(e)
	}
	g.close()
	g.propose(e, []engine.Proposal{{Ref: 1}})
	g.open(e)
	if want := [][]uint64{{1}, {2}}; !slices.EqualFunc(e.got, want, slices.Equal) {
		t.Errorf("the engine got %v, not %v", e.got, want)
	}
}

// Two groups of callers take turns, and the machine runs in its own process. While the machine
// executes the second group's batch, the gate holds the first group's next commands, for gateWait at
// most. If the machine runs in the node's process, the gate does not hold them.
func TestCallersOfTwoBatchesJoin(t *testing.T) {
	for _, c := range []struct {
		name    string
		process *fsm.Process
		joins   bool
	}{{"process", &fsm.Process{}, true}, {"in-process", nil, false}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, func(r *rig) { r.cfg.Dir, r.shared.process = "", c.process })
				synctest.Wait()
				last := func() engine.Position { return r.engine.Status().Last }
				batch := func(rounds int) { // someCallers callers, whose first commands share a batch
					r.engine.Hold()
					for range someCallers {
						go func() {
							for range rounds {
								if _, err := r.g.Propose(context.Background(), service.Command{Data: num(1)}); err != nil {
									t.Error(err)
								}
							}
						}()
					}
					synctest.Wait()
					r.engine.Release()
					synctest.Wait()
				}
				_, endFirst := r.shared.block("apply", false)
				batch(2)
				batch(1)
				_, endSecond := r.shared.block("apply", false)
				before := last()
				endFirst()
				synctest.Wait()
				if joined := last() == before; joined != c.joins {
					t.Errorf("the first callers waited for the second: %v", joined)
				}
				time.Sleep(gateWait)
				synctest.Wait()
				if last() == before {
					t.Error("commands still wait, although the machine hangs")
				}
				endSecond()
				if synctest.Wait(); r.sum() != 3*someCallers {
					t.Errorf("sum %d", r.sum())
				}
			})
		})
	}
}
