package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/storage"
)

func newQuarantined(t *testing.T, which int, set func(*rig)) trio {
	all := newTrio(t, set)
	all.execute(t, 10)
	all[which].wrongBy(1)
	all.execute(t, 5)
	if got := all.quarantined(t); !slices.Equal(got, []engine.NodeID{all[which].cfg.Self}) {
		t.Fatalf("quarantined: %v", got)
	}
	return all
}

// After a restart the replica must not answer before it has replayed the log up to the
// entry that quarantines it. Until then it does not know that its machine is faulty.
func TestQuarantineSurvivesARestart(t *testing.T) {
	for name, isDamaged := range map[string]bool{"whole file": false, "damaged file": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newQuarantined(t, 2, nil)
				r := all[2]
				dir := r.g.a.dataDir
				r.close()
				if isDamaged {
					if err := storage.WriteJSON(dir.FS, dir.Path(quarantineFile), "no record"); err != nil {
						t.Fatal(err)
					}
				}
				r.engine.CommitUnknown = true // the engine does not know yet which entries are committed
				r.open()
				time.Sleep(time.Minute)
				if a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale}); err == nil {
					t.Errorf("it answers a read at number %d", a.Token.Number)
				}
				r.engine.AnnounceAll()
				synctest.Wait()
				if s := r.g.Status().Machine; s.State != life.ShownQuarantined {
					t.Errorf("%+v", s)
				}
			})
		})
	}
}

func TestQuarantinedReplicaTakesNoSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newQuarantined(t, 2, func(r *rig) { r.cfg.Snapshots.Entries = 50 })
		before := all[2].engine.Status().Snapshot
		all.execute(t, 200)
		if now := all[2].engine.Status().Snapshot; now != before {
			t.Errorf("it took a snapshot at %d", now)
		}
		if all[1].engine.Status().Snapshot == 0 {
			t.Error("the other replicas took no snapshot either")
		}
	})
}

func TestQuarantinedLeaderTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newQuarantined(t, 0, nil)
		if got := all[0].engine.Transferred(); len(got) == 0 || got[0] == "a" {
			t.Errorf("transferred leadership to %v", got)
		}
		if _, err := all[0].add(1, service.Session{}); !errors.Is(err, engine.ErrNotLeader) || engine.HappenedOf(err) != engine.No {
			t.Errorf("the quarantined leader answered a command with %v", err)
		}
		all.setLeader(1)
		all.execute(t, 0)
		if got := all[1].mustAdd(1, service.Session{}); value(got) != 16 {
			t.Error(value(got))
		}
	})
}

func TestQuarantinedLeaderRebuildsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newQuarantined(t, 0, nil)
		err := all[0].g.Rebuild(t.Context(), "b", func(ctx context.Context) error {
			_, err := all[0].g.GiveState(ctx, io.Discard)
			return err
		})
		if d := all[0].g.Status().Digests; !errors.Is(err, engine.ErrConflict) || d.Quarantined("b") {
			t.Errorf("%v, with the digests %+v", err, d)
		}
	})
}

// A caller must not get an answer from a machine that is known to be faulty.
func TestQuarantineFailsInFlightCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTrio(t, nil)
		all.execute(t, 10)
		e := all[0].engine
		e.Hold()
		done := make(chan error, 1)
		all[0].g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(_ int, _ service.Receipt, err error) { done <- err })
		h := codec.Header{Origin: 99}
		e.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(&h, []byte{byte(codec.ControlQuarantine), 'a'})})
		e.Release()
		if err := <-done; !errors.Is(err, engine.ErrMaybe) {
			t.Error(err)
		}
	})
}

// rebuild replaces a replica's state with the leader's.
func (all trio) rebuild(t *testing.T, which int) {
	t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	err := all[0].g.Rebuild(ctx, all[which].cfg.Self, func(ctx context.Context) error {
		return all[which].g.TakeState(ctx, func(ctx context.Context, w io.Writer) error {
			_, err := all[0].g.GiveState(ctx, w)
			for i := 0; i < 3 && checkVotersAgree(all[0].g.a.shared) == nil; i++ {
				all[0].mustAdd(1, service.Session{}) // the log grows during the rebuild
			}
			return err
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	awaitFollowers()
}

// compareOutdated commits a comparison of outdated digests.
func (all trio) compareOutdated(t *testing.T, c digests.Comparison) {
	t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := all[0].g.proposer.control(ctx, c.Encode()); err != nil {
		t.Fatal(err)
	}
	awaitFollowers()
}

// The leader compares digests that the replicas sent some time ago. If a restore or
// rebuild has replaced a state since then, the comparison must not count.
func TestOutdatedComparisonIsIgnored(t *testing.T) {
	for name, overtake := range map[string]func(*testing.T, trio){
		"by a restore": func(t *testing.T, all trio) { all.restore(t) },
		"by a rebuild": func(t *testing.T, all trio) { all.rebuild(t, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newTrio(t, nil)
				all.execute(t, 10)
				d := all[0].g.Status().Digests
				overtake(t, all)
				with := func(digest uint64) *service.DigestReport {
					return &service.DigestReport{Epoch: d.Epoch, Points: []service.DigestPoint{{Number: d.Judged + 1, Digest: digest}}}
				}
				members := []digests.Member{{Node: "a", Voter: true, Report: with(1)}, {Node: "b", Voter: true, Report: with(1)}, {Node: "c", Voter: true, Report: with(2)}}
				all.compareOutdated(t, *digests.Next(with(1), members, 0))
				if got := all.quarantined(t); got != nil {
					t.Errorf("%v", got)
				}
			})
		})
	}
}

// The replica restarts from its snapshot before its wrong result has been compared.
func TestWrongResultBeforeARestartIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTrio(t, func(r *rig) { r.cfg.Limits.CompareSeconds = 60 })
		all[2].wrongBy(1)
		all[0].mustAdd(1, service.Session{})
		synctest.Wait()
		all[2].wrongBy(0)
		all[2].snapshot()
		all[2].close()
		all[2].open()
		all[0].mustAdd(1, service.Session{})
		time.Sleep(5 * time.Minute)
		if got := all.quarantined(t); !slices.Equal(got, []engine.NodeID{"c"}) {
			t.Errorf("%v", got)
		}
	})
}

func TestNoDigestsWithoutAllResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTrio(t, func(r *rig) { r.shared.durable, r.cfg.Limits.CompareSeconds = true, 3600 })
		time.Sleep(time.Hour)
		for range 10 {
			all[0].mustAdd(1, service.Session{})
		}
		time.Sleep(time.Hour)
		all[2].close()
		all[2].open()
		all[0].mustAdd(1, service.Session{})
		all.compareOutdated(t, digests.Comparison{Epoch: all[0].g.Status().Digests.Epoch})
		if d := all[2].g.Status().Digests; len(d.Points) != 0 || !d.Blind {
			t.Errorf("%+v", d)
		}
	})
}

func TestRebuildQuarantinedReplica(t *testing.T) {
	for name, set := range map[string]func(*rig){
		"in memory": nil,
		"durable":   func(r *rig) { r.shared.durable = true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newTrio(t, set)
				all.execute(t, 10)
				r := all[2]
				r.shared.mu.Lock()
				r.shared.extra = 1000 // the state itself is wrong, not only the answers
				r.shared.mu.Unlock()
				all.execute(t, 1)
				r.shared.mu.Lock()
				r.shared.extra = 0
				r.shared.mu.Unlock()
				if got := all.quarantined(t); !slices.Equal(got, []engine.NodeID{"c"}) {
					t.Fatalf("quarantined: %v", got)
				}
				all.rebuild(t, 2)
				for range 2 {
					all.execute(t, 5)
					if got := all.quarantined(t); got != nil {
						t.Fatalf("after the rebuild: %v", got)
					}
					a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale})
					if want := all[0].sum(); err != nil || want != binary.LittleEndian.Uint64(a.Value) {
						t.Errorf("it answers %d, the leader %d: %v", binary.LittleEndian.Uint64(a.Value), want, err)
					}
					r.close() // the old state must not return after a restart
					r.open()
				}
			})
		})
	}
}
