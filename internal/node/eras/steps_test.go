package eras

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

func refs(e *scripted) (all []uint64) {
	e.set(func() {
		for _, p := range e.proposed {
			all = append(all, p.Ref)
		}
	})
	return all
}

func (r *rig) seal() (await func() error) {
	return async(func() error {
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		return r.Seal(ctx)
	})
}

func TestSealHoldsProposalsForTheNextEra(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.is(r.seal()(), engine.ErrConflict)
		next := r.prepare(7)
		r.Propose([]engine.Proposal{{Ref: 1}})
		sealed := r.seal()
		reused := []engine.Proposal{{Ref: 2}}
		r.Propose(reused)
		reused[0].Ref = 3
		r.Propose(reused)
		r.equal(r.old.proposed[1].Data, sealData(7))
		r.old.announce("a S7")
		r.must(sealed())
		r.Propose([]engine.Proposal{{Ref: 4}})
		r.equal(refs(r.old), []uint64{1, ownRef})
		r.equal(refs(next), []uint64{2, 3, 4})
	})
}

func TestFailedSealReleasesProposals(t *testing.T) {
	for want, fail := range map[error]func(*rig){
		engine.ErrNotLeader: func(r *rig) { r.old.Resolve([]engine.Outcome{{Ref: ownRef, Err: engine.ErrNotLeader}}) },
		engine.ErrMaybe:     func(*rig) {},
	} {
		withRig(t, Era{}, func(r *rig) {
			r.prepare(7)
			sealed := r.seal()
			r.Propose([]engine.Proposal{{Ref: 1}})
			fail(r)
			r.is(sealed(), want)
			r.equal(refs(r.old), []uint64{ownRef, 1})
			r.old.Resolve([]engine.Outcome{{Ref: ownRef, Err: engine.ErrMaybe}}) // not about the next attempt
			sealed = r.seal()
			r.old.announce("S7")
			r.must(sealed())
			r.expect("through 1")
		})
	}
}

func TestWarm(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		next := r.prepare(7)
		r.equal(r.Warm(r.t.Context()), false)
		r.Yield(r.t.Context())
		r.old.status.Leader, next.status.Leader, next.status.Role = "n1", "n2", engine.RoleLeader
		r.equal(r.Warm(r.t.Context()), false)
		r.equal(refs(next), []uint64{ownRef})
		next.announce("B")
		r.equal(r.Warm(r.t.Context()), true) // n1 leaves
		next.status.Membership.Members = []engine.Member{{ID: "n1"}, {ID: "n2"}}
		r.equal(r.Warm(r.t.Context()), true)
		r.Yield(r.t.Context())
		r.equal(next.calls, []string{"transfer n1", "transfer "})
		next.status = engine.Status{Role: engine.RoleCandidate} // the others have lost their memory
		r.equal(r.Warm(r.t.Context()), false)
	})
}

func TestPartialEngineIsNotAsked(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.old.isPartial = true
		r.is(r.Change(r.t.Context(), engine.Change{Op: engine.Remove, Node: "n2"}, 0), engine.ErrUnsupported)
		r.is(r.Transfer(r.t.Context(), "n2"), engine.ErrUnsupported)
		next := r.prepare(7)
		next.isPartial = true
		r.old.status.Leader, next.status.Leader, next.status.Role = "n1", "n2", engine.RoleLeader
		next.announce("B")
		r.equal(r.Warm(r.t.Context()), true)
		r.Yield(r.t.Context())
		r.equal(r.State().Next, uint64(0))
		r.equal(slices.Contains(next.calls, "transfer n1") || slices.Contains(next.calls, "transfer "), false)
		r.equal(len(r.old.calls), 0)
	})
}

// The engine of a packed raft group always commits positions behind the seal.
func TestCommitDoesNotFallAtASeal(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.old.announce("a")
		r.prepare(7)
		r.old.status.Commit = 256
		r.equal(r.Status().Commit, engine.Position(1))
	})
}

func TestMissedSeal(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		next := r.prepare(7)
		r.old.announce("a")
		r.old.Resolve(committedAt(2, 6))
		r.is(r.finish(6, 5), engine.ErrConflict)
		r.expect("a@1 through 1")
		r.must(r.finish(7, 5))
		r.expect("install 5", "ref 2 at 2", "ref 6 no")
		r.old.announce("late")
		next.announce("B b")
		r.expect("b@7 through 7")
		_, _, err := r.OpenSnapshot()
		r.is(err, ErrNoState)
		r.equal(r.old.closed, true)
		r.must(r.finish(7, 5))
		r.is(r.finish(7, 6), engine.ErrConflict)
	})
}

func TestReplicaHasAtMostTwoEras(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		third := func() error { return r.Prepare(r.t.Context(), Era{}) }
		r.prepare(7)
		r.is(third(), engine.ErrConflict)
		r.old.announce("S7")
		r.must(r.Cancel(r.t.Context())) // too late
		r.is(third(), engine.ErrConflict)
		release := r.old.hang()
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		r.is(r.Finish(ctx, r.State().Now), context.DeadlineExceeded)
		r.is(third(), engine.ErrConflict)
		release()
		r.must(r.finish(7, 1))
		r.prepare(8)
	})
}

func TestMetricsAreThoseOfThePresentEra(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		shown := func() (all []float64) {
			families, err := r.registry.Gather()
			r.must(err)
			for _, f := range families {
				all = append(all, f.Metric[0].Gauge.GetValue())
			}
			return all
		}
		broken := errors.New("does not start")
		_, start := script(5)
		r.is(r.Prepare(r.t.Context(), Era{Start: func(ctx context.Context, h engine.Host, m prometheus.Registerer) (engine.Engine, error) {
			_, _ = start(ctx, h, m)
			return nil, broken
		}}), broken)
		calledOff := r.prepare(6)
		r.equal(shown(), "[0]")
		r.must(r.Cancel(r.t.Context()))
		r.equal([]any{calledOff.closed, shown()}, "[true [0]]")
		r.switched()
		r.equal(shown(), "[7]")
		r.must(r.finish(7, 3))
		r.equal(shown(), "[7]")
		r.must(r.Close(r.t.Context()))
		r.equal(shown(), "[]")
	})
}

// The bubble fails if a goroutine is left.
func TestCloseInEachState(t *testing.T) {
	for name, reach := range map[string]func(*rig) (other *scripted){
		"first era": func(r *rig) *scripted { return r.old },
		"prepared":  func(r *rig) *scripted { return r.prepare(7) },
		"switched":  (*rig).switched,
		"starting": func(r *rig) *scripted {
			async(func() error {
				return r.Prepare(context.Background(), Era{Start: func(ctx context.Context, _ engine.Host, _ prometheus.Registerer) (engine.Engine, error) {
					<-ctx.Done()
					return nil, ctx.Err()
				}})
			})
			return r.old
		},
		"catching up": func(r *rig) *scripted {
			next := r.prepare(7)
			next.Announce(nil, 5) // which Entries never returns
			r.old.announce("S7")
			return next
		},
		"finished": func(r *rig) *scripted {
			next := r.switched()
			r.must(r.finish(7, 3))
			return next
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, Era{}, func(r *rig) {
				other, changed := reach(r), r.Changed()
				r.must(r.Close(r.t.Context()))
				<-changed
				r.equal(r.old.closed && other.closed, true)
				r.is(r.Prepare(r.t.Context(), Era{Era: service.Era{ID: 9}}), engine.ErrStopped)
			})
		})
	}
}

func TestCloseAnswersAllWhoWait(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.prepare(7)
		r.old.readIndex = 1
		r.old.Resolve(committedAt(1))
		read := async(func() error { _, err := r.ReadIndex(context.Background()); return err })
		sealed := r.seal()
		r.Propose([]engine.Proposal{{Ref: 2}})
		r.must(r.Close(r.t.Context()))
		r.expect("ref 1 maybe")
		r.equal(refs(r.old), []uint64{ownRef, 2}) // the engine owes these their outcomes
		r.is(read(), engine.ErrStopped)
		r.is(sealed(), engine.ErrMaybe)
	})
}

func TestCloseWhileADiskHangs(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		next := r.prepare(7)
		release := r.old.hang()
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		r.is(r.Close(ctx), context.DeadlineExceeded)
		r.equal(next.closed, true)
		release()
	})
}
