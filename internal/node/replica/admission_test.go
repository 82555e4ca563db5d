package replica

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// admitAll is for tests that need a backlog in the log.
func admitAll(r *rig) { r.cfg.Identity.Name = service.SystemGroup }

// fiftyASecond gives a rig in a bubble a machine of that capacity.
func fiftyASecond(r *rig) {
	r.cfg.Dir = ""
	r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
		m, err := r.shared.factory(ctx)
		return slowMachine{m, 20 * time.Millisecond, new([]int)}, err
	}
}

// flood proposes n commands that each add 1, and then reuses their memory.
func (r *rig) flood(ctx context.Context, n int) <-chan error {
	answers, data := make(chan error, n), num(1)
	r.g.ProposeAsync(ctx, slices.Repeat([]service.Command{{Data: data}}, n), func(_ int, _ service.Receipt, err error) { answers <- err })
	clear(data)
	return answers
}

func TestWaitingCommandsEndWithoutEffect(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*rig)
		want error
	}{
		"at their deadline":    {func(*rig) {}, engine.ErrBusy},
		"with the leadership":  {func(r *rig) { r.engine.Lead(false) }, engine.ErrNotLeader},
		"when the group stops": {func(r *rig) { _ = r.g.Close(context.Background()) }, engine.ErrStopped},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, fiftyASecond)
				r.mustAdd(1, service.Session{})
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				answers, executed := r.flood(ctx, 1000), uint64(1)
				time.Sleep(time.Second)
				c.end(r)
				for range 1000 {
					if err := <-answers; err == nil {
						executed++
					} else if !errors.Is(err, c.want) || ctx.Err() != nil {
						t.Fatal(err, ctx.Err())
					}
				}
				if time.Sleep(time.Minute); r.g.Status().Number != executed {
					t.Errorf(mark.Unsafe+"%d commands have succeeded, and %d were executed", executed, r.g.Status().Number)
				}
			})
		})
	}
}

func TestSessionsAndReadsPassABulkLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, fiftyASecond)
		r.mustAdd(0, service.Session{})
		answers := r.flood(t.Context(), 1000)
		id := service.SessionID{1}
		if err := r.g.OpenSession(t.Context(), id, service.SessionOptions{}); err != nil {
			t.Fatal(err)
		}
		r.mustAdd(0, service.Session{ID: id, Seq: 1})
		if err := r.g.CloseSessionAs(t.Context(), id, 0); err != nil || r.sum() > 100 {
			t.Errorf("%v, after %d commands of the load", err, r.sum())
		}
		for range 1000 {
			if err := <-answers; err != nil {
				t.Fatal(err)
			}
		}
		if sum := r.sum(); sum != 1000 {
			t.Errorf(mark.Unsafe+"the sum is %d", sum)
		}
	})
}

func TestCommandsOfOneCallKeepTheirOrderWhileTheyWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, fiftyASecond)
		cs := make([]service.Command, 300)
		for i := range cs {
			cs[i].Client, cs[i].Measure = uint64(i/7%3), true
		}
		began := time.Now()
		r.g.ProposeAsync(t.Context(), cs, func(i int, rec service.Receipt, err error) {
			if s := rec.Stages; s.Replicating+s.Waiting+s.Executing != time.Since(began) {
				t.Errorf("the stages %+v leave out a part of %s", s, time.Since(began))
			}
			if rec.Token.Number != uint64(i+1) {
				t.Errorf(mark.Unsafe+"command %d has the number %d: %v", i+1, rec.Token.Number, err)
			}
		})
		time.Sleep(time.Minute)
	})
}

func TestQueryIsNotStartedAfterItsCallerHasGone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := (&localQueries{ctx: ctx, machine: slowMachine{}, queries: make([]fsm.Query, 1)}).query(0); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func TestLeaderWithALongBacklogHandsOverToAReplicaWithout(t *testing.T) {
	for name, idle := range map[string]bool{"idle follower": true, "followers that are a little faster": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLeader(t, nil, func(r *rig) {
					fiftyASecond(r)
					admitAll(r)
					r.cfg.PeerState = func(id engine.NodeID) (service.ReplicaStatus, bool) {
						s := running(r.engine.Status().Last)
						if !idle || id != "c" {
							s.Applied = min(s.Applied, r.g.a.progress.Position()+30)
						}
						s.Node, s.Reachable = id, true
						return s, true
					}
				})
				r.engine.OnTransfer = func(int) error { r.engine.Lead(false); return nil }
				r.flood(t.Context(), 20) // so that later batches are short, and the machine never counts as slow
				time.Sleep(time.Second)
				r.flood(t.Context(), 1000)
				time.Sleep(time.Minute)
				if got := r.engine.Transferred(); slices.Equal(got, []engine.NodeID{"c"}) != idle || !idle && len(got) > 0 {
					t.Errorf("leadership went to %v", got)
				}
			})
		})
	}
}

func TestOnlyAReplicaThatCatchesUpThrottlesItsGroup(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		state       string
		age, behind time.Duration
		want        bool
	}{
		{"running", time.Minute, 5 * time.Second, true},
		{"replaying", time.Second, 5 * time.Second, true},
		{"running", time.Minute, 200 * time.Millisecond, false},
		{"running", time.Hour, 5 * time.Second, false},
		{"halted", time.Minute, time.Minute, false},
	} {
		if m := (service.MachineStatus{State: c.state, Since: now.Add(-c.age), CatchUp: c.behind}); isCatchingUp(&m, now) != c.want {
			t.Errorf("expected %+v", c)
		}
	}
}
