package eras

import (
	"context"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

func TestFirstSealEndsTheEra(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		next := r.prepare(7)
		r.old.announce("a S7 void S7")
		r.old.announce("void")
		r.old.Install(9)
		r.expect("a@1 through 2")
		next.announce("B b")
		r.expect("b@4 through 4")
		r.equal(describe(r.Entries(1, 100)), "a@1 through 2")
		r.equal(describe(r.Entries(2, 100)), "through 2")
		r.equal(describe(r.Entries(3, 100)), "b@4 through 4")
		entries, _, _ := r.Entries(3, 100)
		r.equal(entries[0].Term, service.TermsPerEra+1)
	})
}

func TestCommandIsNoSeal(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.prepare(7)
		r.old.Announce([]engine.Entry{{Position: 1, Kind: engine.KindCommand, Data: sealData(7)}}, 1)
		r.expect(string(sealData(7)) + "@1 through 1")
		r.equal(r.State().Now.ID, 0)
	})
}

// After a restart, the old engine may announce the seal before the next one has started.
func TestSealBeforeItsEra(t *testing.T) {
	withRig(t, Era{MayEnd: true}, func(r *rig) {
		r.old.announce("a S7 void")
		r.equal(describe(r.Entries(3, 100)), "through 2")
		r.prepare(6)
		r.equal(r.State().Now.ID, 0)
		r.must(r.Cancel(r.t.Context()))
		r.prepare(7).announce("B b")
		r.equal(r.State().Now, service.Era{Number: 1, ID: 7, Base: 2})
		r.equal(describe(r.Entries(3, 100)), "b@4 through 4")
	})
}

func TestOutcomesWaitForTheirAnnouncement(t *testing.T) {
	for name, first := range map[string]Era{"prepared": {}, "restarted": {MayEnd: true}} {
		t.Run(name, func(t *testing.T) {
			withRig(t, first, func(r *rig) {
				if !first.MayEnd {
					r.old.Resolve(committedAt(1))
					r.expect("ref 1 at 1")
					r.prepare(7)
				}
				r.old.commit("a b")
				r.old.Resolve(append(committedAt(2, 3, 6), engine.Outcome{Ref: 9, Err: engine.ErrBusy}, engine.Outcome{Ref: ownRef, Position: 5}))
				r.expect("ref 9 no")
				r.old.announce("")
				r.expect("a@1 b@2 through 2", "ref 2 at 2")
				r.old.announce("c d S7 void void")
				r.expect("c@3 d@4 through 5", "ref 3 at 3", "ref 6 no")
				r.old.Resolve(committedAt(4, 7))
				r.expect("ref 7 no", "ref 4 at 4")
			})
		})
	}
}

func TestOutcomesOfALaterEra(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.switched().Resolve(append(committedAt(2), engine.Outcome{Ref: ownRef, Position: 1}))
		r.expect("ref 2 at 5")
	})
}

// An outcome that Close has cut short must not become "did not happen" when the seal follows at once.
func TestOutcomeAtCloseMayHaveHappened(t *testing.T) {
	withRig(t, Era{MayEnd: true}, func(r *rig) {
		r.old.announce("a S7")
		r.is(r.row.Load().now.outcome(committedAt(1)[0], engine.ErrStopped).Err, engine.ErrMaybe)
	})
}

func TestReadPastAnUnseenSeal(t *testing.T) {
	for name, read := range map[string]func(*rig){
		"ReadIndex": func(r *rig) { r.note("read", result(r.ReadIndex(r.t.Context()))) },
		"Read": func(r *rig) {
			r.Read(r.t.Context(), false, func(at engine.Position, err error) { r.note("read", result(at, err)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, Era{}, func(r *rig) {
				r.old.readIndex = 1
				go read(r)
				r.expect("read at 1")
				next := r.prepare(7)
				go read(r)
				r.expect()
				r.old.announce("a")
				r.expect("a@1 through 1", "read at 1")
				r.old.readIndex, next.readIndex = 2, 5
				go read(r)
				r.expect()
				r.old.announce("S7")
				r.expect("through 2", "read at 7")
			})
		})
	}
}

// following is an engine whose leader names the read index at once.
type following struct{ *scripted }

func (e following) ReadIndexAtFollower(done func(engine.Position, error)) {
	done(e.ReadIndex(context.Background()))
}

func TestFollowerWaitsForItsLogOnlyDuringASwitch(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.row.Load().now.engine = following{r.old}
		read := func(at engine.Position) {
			r.old.readIndex = at
			r.Read(r.t.Context(), true, func(at engine.Position, err error) { r.note("read", result(at, err)) })
		}
		r.prepare(7)
		read(1)
		r.expect()
		r.old.announce("a")
		r.expect("a@1 through 1", "read at 1")
		r.must(r.Cancel(r.t.Context()))
		read(2)
		r.expect("read at 2")
		r.old.announce("S7")
		read(2)
		r.expect("through 2", "read no")
	})
}

func TestReadsThatCannotBeAnswered(t *testing.T) {
	withRig(t, Era{MayEnd: true}, func(r *rig) {
		r.old.readIndex = 1
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		_, err := r.ReadIndex(ctx)
		r.is(err, engine.ErrNoQuorum)
		r.old.announce("S7")
		_, err = r.ReadIndex(r.t.Context())
		r.is(err, engine.ErrNotLeader)
		r.Read(r.t.Context(), true, func(at engine.Position, err error) { r.note(r.ReadsAtFollowers(), result(at, err)) })
		r.expect("through 1", "false no")
	})
}

func TestEntriesStopBeforeAnUnannouncedSeal(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.prepare(7)
		r.old.announce("a")
		r.old.commit("b S7 void")
		r.equal(describe(r.Entries(1, 100)), "a@1 through 1")
		r.equal(describe(r.Entries(2, 100)), "through 1")
		r.old.announce("")
		r.equal(describe(r.Entries(2, 100)), "b@2 through 3")
	})
}

func TestSnapshotsAroundTheSeal(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		newest := func() []any {
			at, _, err := r.OpenSnapshot()
			return []any{at, err, r.Status().Snapshot, r.State().Anchored}
		}
		next := r.switched()
		r.equal(newest(), []any{0, engine.ErrNoSnapshot, 0, false})
		r.is(r.Snapshot(r.t.Context(), 3, nil), engine.ErrBusy)
		r.must(r.Snapshot(r.t.Context(), 2, nil))
		r.equal(newest(), []any{2, nil, 2, false})
		r.equal(describe(r.Entries(1, 100)), "compacted before 3")
		r.must(r.finish(7, 3))
		r.equal(newest(), []any{0, ErrNoState, 0, false})
		r.equal(describe(r.Entries(3, 100)), "compacted before 4")
		r.is(r.Snapshot(r.t.Context(), 2, nil), engine.ErrBusy)
		next.announce("B")
		r.must(r.Snapshot(r.t.Context(), 4, nil))
		r.equal(newest(), []any{4, nil, 4, true})
		r.equal(describe(r.Entries(4, 100)), "compacted before 5")
	})
	withRig(t, Era{MayEnd: true}, func(r *rig) {
		r.old.announce("a S7")
		r.is(r.Snapshot(r.t.Context(), 2, nil), engine.ErrBusy)
	})
}

func TestFirstIsWhereEntriesBegin(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.old.status.First = 1
		next := r.switched()
		next.announce("B c")
		next.status.Snapshot = 2
		r.equal([]any{r.Status().First, describe(r.Entries(1, 100))}, []any{1, "a@1 b@2 through 3"})
		next.status.First = 3
		r.equal([]any{r.Status().First, describe(r.Entries(1, 100))}, []any{6, "compacted before 6"})
		r.must(r.Close(r.t.Context()))
		_, _, err := r.Entries(1, 100)
		r.is(err, engine.ErrStopped)
		r.is(r.Snapshot(r.t.Context(), 3, nil), engine.ErrStopped)
		r.is(r.Change(r.t.Context(), engine.Change{}, 0), engine.ErrStopped)
	})
}

func TestJoinerNeverStartsEmpty(t *testing.T) {
	withRig(t, Era{Era: service.Era{Number: 1, ID: 7, Base: 100}}, func(r *rig) {
		_, _, err := r.OpenSnapshot()
		r.is(err, ErrNoState)
		r.old.announce("B a")
		r.expect("a@102 through 102")
		r.equal(describe(r.Entries(1, 100)), "compacted before 101")
	})
}

func TestNextEraIsAheadOfTheSeal(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		next := r.prepare(7)
		next.announce("B b")
		r.must(next.Snapshot(r.t.Context(), 2, nil))
		next.Install(2)
		next.announce("c")
		r.expect()
		r.equal(r.Status().Snapshot, 0)
		release := next.hang()
		r.old.announce("a S7")
		next.announce("d")
		next.commit("e S8 void") // not announced
		r.expect("a@1 through 2", "install 4")
		release()
		r.expect("c@5 d@6 through 6")
		next.announce("")
		r.expect("e@7 through 8")
	})
}

// The host reads the log too, and can take a snapshot of more than it has been told.
func TestHostOvertakesTheCatchUp(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		next := r.prepare(7)
		next.announce("B b c")
		release := next.hang()
		r.old.announce("S7")
		r.must(r.Snapshot(r.t.Context(), 3, nil))
		release()
		r.expect("through 1", "install 3", "c@4 through 4")
	})
}

func TestNoEraIsLeftBeforeItIsAnnounced(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		second := r.prepare(7)
		second.announce("B b")
		release := second.hang()
		r.old.announce("S7")
		r.must(r.finish(7, 1))
		r.prepare(8).announce("B c")
		second.announce("S8")
		release()
		r.expect("through 1", "b@3 through 4", "c@6 through 6")
	})
}

func TestStatusOfALaterEra(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.old.status.First = 1
		changed := r.Changed()
		next := r.switched()
		<-changed
		next.status = engine.Status{Term: 2, Last: 5, Commit: 4, Membership: engine.Membership{ID: 1}, Peers: []engine.PeerProgress{{Match: 5}}}
		s := r.Status()
		r.equal([]any{s.Term, s.First, s.Commit, s.Last, s.Membership.ID, s.Peers[0].Match}, []any{service.TermsPerEra + 2, 1, 7, 8, 4, 8})
		r.equal(next.status.Peers[0].Match, 5)
		r.equal(r.Features().CopiesData, false)
		changed = r.Changed()
		next.changed.Raise()
		<-changed
	})
}

func TestMembersAreFrozen(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		change := func(basedOn uint64) error { return r.Change(r.t.Context(), engine.Change{}, basedOn) }
		release := r.old.hang()
		early := async(func() error { return change(0) })
		next := r.prepare(7)
		release()
		r.is(early(), engine.ErrMaybe)
		r.is(change(0), engine.ErrChangeInProgress)
		r.old.announce("a b S7")
		r.is(change(0), engine.ErrChangeInProgress)
		r.must(r.finish(7, 3))
		r.is(change(3), engine.ErrMembershipChanged) // of the old era; 0 would accept any
		r.must(change(4))
		r.must(change(0))
		r.equal(next.calls, []string{"change 1", "change 0"})
	})
}

// idle is a host and an engine that do nothing.
type idle struct{ *scripted }

func (idle) Announce([]engine.Entry, engine.Position) {}
func (idle) Resolve([]engine.Outcome)                 {}
func (idle) Propose([]engine.Proposal)                {}

// passBatch returns a function that takes a batch of 64 commands through a Log in both directions.
func passBatch(t testing.TB, era service.Era) func() {
	e, start := script(0)
	l, err := Open(t.Context(), idle{}, prometheus.NewRegistry(), Era{Era: era, Start: func(ctx context.Context, h engine.Host, m prometheus.Registerer) (engine.Engine, error) {
		_, err := start(ctx, h, m)
		return idle{e}, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close(context.Background()) })
	proposals, entries, outcomes := make([]engine.Proposal, 64), make([]engine.Entry, 64), make([]engine.Outcome, 64)
	var at engine.Position
	return func() {
		for i := range entries {
			at++
			entries[i].Position, entries[i].Kind, outcomes[i].Position = at, engine.KindCommand, at
		}
		l.Propose(proposals)
		e.Announce(entries, at)
		e.Resolve(outcomes)
		_ = l.Status()
	}
}

func TestFirstEraAllocatesNothing(t *testing.T) {
	if n := testing.AllocsPerRun(100, passBatch(t, service.Era{})); n != 0 {
		t.Errorf("%v allocations for a batch", n)
	}
}

func BenchmarkBatch(b *testing.B) {
	for name, era := range map[string]service.Era{"first era": {}, "later era": {Number: 1, ID: 7, Base: 100}} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for pass := passBatch(b, era); b.Loop(); {
				pass()
			}
		})
	}
}

// A member that has missed a switch by a majority has no next era, and may still have the seal.
func TestCommitStopsAtASealThatWasNotPrepared(t *testing.T) {
	withRig(t, Era{MayEnd: true}, func(r *rig) {
		r.old.announce("a")
		r.old.set(func() { r.old.status.Commit = 3 })
		r.equal(r.Status().Commit, 1)
	})
}

func TestJoinerWaitsForAStateAndEntersAtTheBase(t *testing.T) {
	withRig(t, Era{Outside: true}, func(r *rig) {
		_, _, err := r.OpenSnapshot()
		r.is(err, ErrNoState)
		r.Propose([]engine.Proposal{{Ref: 1}})
		r.expect("ref 1 no")
		r.prepare(7).announce("B c")
		r.expect()
		r.must(r.finish(7, 3))
		r.expect("install 3", "c@5 through 5")
		_, _, err = r.OpenSnapshot()
		r.is(err, ErrNoState)
	})
}

func TestLeaverSealsAndKeepsTheOldEngine(t *testing.T) {
	withRig(t, Era{}, func(r *rig) {
		r.must(r.Prepare(r.t.Context(), Era{Era: service.Era{Number: 1, ID: 7}, Outside: true}))
		sealed := async(func() error { return r.Seal(r.t.Context()) })
		r.Propose([]engine.Proposal{{Ref: 1}})
		r.old.announce("a S7")
		r.must(sealed())
		r.expect("a@1 through 2", "ref 1 no")
		if s := r.State(); !s.Outside || !s.HasBefore || r.old.closed {
			t.Errorf("the state is %+v, and the old engine is closed: %t", s, r.old.closed)
		}
	})
}
