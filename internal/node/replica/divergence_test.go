package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// trio is three replicas of one log. The first replica leads. All three run in a synctest bubble.
type trio []*rig

func newTrio(t *testing.T, set func(*rig)) trio {
	var all trio
	names := []engine.NodeID{"a", "b", "c"}
	live := map[engine.NodeID]*atomic.Pointer[Group]{"a": new(atomic.Pointer[Group]), "b": new(atomic.Pointer[Group]), "c": new(atomic.Pointer[Group])}
	for _, id := range names {
		all = append(all, newRig(t, func(r *rig) {
			r.cfg.Self, r.live = id, live[id]
			r.cfg.PeerState = func(id engine.NodeID) (service.ReplicaStatus, bool) {
				if g := live[id].Load(); g != nil && !g.closing.Load() {
					return g.Status(), true
				}
				return service.ReplicaStatus{}, false
			}
			r.engine.Self, r.engine.NotLeader = id, true
			for _, m := range names {
				if m != id {
					r.engine.Members = append(r.engine.Members, engine.Member{ID: m})
				}
			}
			if set != nil {
				set(r)
			}
		}))
	}
	all.setLeader(0)
	return all
}

// setLeader makes one replica the leader. The other replicas receive the leader's log.
func (all trio) setLeader(leader int) {
	for i, r := range all {
		r.engine.Mu.Lock()
		r.engine.Followers = nil
		for k, o := range all {
			if i == leader && k != i {
				r.engine.Followers = append(r.engine.Followers, o.engine)
			}
		}
		r.engine.Mu.Unlock()
		r.engine.Lead(i == leader)
	}
	synctest.Wait()
}

// execute executes n commands and waits until their digests have been compared.
func (all trio) execute(t *testing.T, n int) {
	t.Helper()
	for range n {
		all[0].mustAdd(1, service.Session{})
	}
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

// quarantined returns the replicas that are quarantined. All replicas must agree on this list.
func (all trio) quarantined(t *testing.T) (out []engine.NodeID) {
	t.Helper()
	for i, r := range all {
		var here []engine.NodeID
		for _, s := range r.g.Status().Digests.Standings {
			if s.Differs != 0 {
				here = append(here, s.Node)
			}
		}
		if i > 0 && !slices.Equal(here, out) {
			t.Errorf("according to %s, %v are quarantined; according to the previous replica, %v", r.cfg.Self, here, out)
		}
		out = here
	}
	return out
}

// wrongBy makes the machine's results wrong by n from now on.
func (r *rig) wrongBy(n uint64) {
	r.shared.mu.Lock()
	defer r.shared.mu.Unlock()
	r.shared.wrong = func(uint64) uint64 { return n }
}

func TestMachineWithDifferentResultsIsQuarantined(t *testing.T) {
	for name, begin := range map[string]func(*rig){
		"wrong results":      func(r *rig) { r.wrongBy(1) },
		"only a wrong state": func(r *rig) { r.shared.mu.Lock(); r.shared.wrongState = 1; r.shared.mu.Unlock() },
		"one wrong result": func(r *rig) {
			r.shared.mu.Lock()
			r.shared.wrong = func(n uint64) uint64 { return uint64(codec.BoolByte(n == 12)) }
			r.shared.mu.Unlock()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newTrio(t, func(r *rig) { r.shared.digest = true })
				all.execute(t, 10)
				if got := all.quarantined(t); got != nil {
					t.Fatalf("%v is quarantined, although all machines agree", got)
				}
				begin(all[2])
				all.execute(t, 5)
				if got := all.quarantined(t); !slices.Equal(got, []engine.NodeID{"c"}) {
					t.Fatalf("%v", got)
				}
				if s := all[0].g.Status().Digests.Standing("c"); s.Agreed != 10 || s.Differs <= 10 || s.Differs > 15 {
					t.Errorf("%+v", s)
				}
				if s := all[2].g.Status().Machine; s.State != "quarantined" || s.Err == "" {
					t.Errorf("%+v", s)
				}
				if _, err := all[2].g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale}); !errors.Is(err, engine.ErrMachineDown) {
					t.Errorf("the quarantined replica answers a read: %v", err)
				}
				if _, err := all[2].g.BackupHere(context.Background(), io.Discard); err == nil {
					t.Error("the quarantined replica returned a backup")
				}
				if got := all[0].sum(); got != 15 {
					t.Error(got)
				}
			})
		})
	}
}

// A replica that was down is compared after its restart, even if no further command
// arrives.
func TestRestartedReplicaIsComparedInAnIdleGroup(t *testing.T) {
	for name, c := range map[string]struct {
		durable bool
		wrong   uint64
	}{
		"same results":      {},
		"different results": {wrong: 1},
		"durable machine":   {durable: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newTrio(t, func(r *rig) { r.shared.durable, r.shared.digest = c.durable, true })
				all.execute(t, 10)
				all[2].close()
				all.execute(t, 10)
				if s := all[0].g.Status().Digests.Standing("c"); s.Silent == 0 {
					t.Fatalf("while c was down: %+v", s)
				}
				all[2].wrongBy(c.wrong)
				all[2].open()
				time.Sleep(time.Minute)
				synctest.Wait()
				want := service.Standing{Node: "c", Agreed: 20}
				if c.wrong != 0 {
					want = service.Standing{Node: "c", Agreed: 10, Differs: 20}
				}
				for _, r := range all {
					if s := r.g.Status().Digests.Standing("c"); *s != want {
						t.Errorf("%s has %#v", r.cfg.Self, *s)
					}
				}
			})
		})
	}
}

func TestCorrectReplicasAreNeverQuarantined(t *testing.T) {
	for name, x := range map[string]struct {
		set     func(*rig)
		disturb func(t *testing.T, all trio)
	}{
		"a restart": {disturb: func(_ *testing.T, all trio) { all[2].close(); all[2].open() }},
		"a restart from a snapshot": {disturb: func(t *testing.T, all trio) {
			all[2].snapshot()
			all[0].mustAdd(1, service.Session{})
			all[2].close()
			all[2].open()
		}},
		"commands while a replica is down": {disturb: func(t *testing.T, all trio) {
			all[2].close()
			all.execute(t, 5)
			all[2].open()
		}},
		"a lost machine": {disturb: func(t *testing.T, all trio) {
			all[2].shared.mu.Lock()
			all[2].shared.dieAt[12] = 2
			all[2].shared.mu.Unlock()
		}},
		"a snapshot from another replica": {disturb: func(t *testing.T, all trio) {
			all[2].close()
			all.execute(t, 5)
			all[1].snapshot()
			all[2].engine.CopyLog(all[1].engine)
			all[2].open()
		}},
		"a restored backup": {disturb: func(t *testing.T, all trio) { all.restore(t) }},
		"a restart of a durable machine": {
			set:     func(r *rig) { r.shared.durable = true },
			disturb: func(_ *testing.T, all trio) { all[2].close(); all[2].open() },
		},
		"a restart of all durable machines": {
			set: func(r *rig) { r.shared.durable = true },
			disturb: func(_ *testing.T, all trio) {
				for _, r := range all {
					r.close()
				}
				for _, r := range all {
					r.open()
				}
			},
		},
		"other batch limits": {disturb: func(_ *testing.T, all trio) {
			entered, unblock := all[2].shared.block("apply", false)
			all[0].mustAdd(1, service.Session{})
			<-entered
			for range 20 {
				all[0].mustAdd(1, service.Session{})
			}
			unblock()
		}},
		"results over the limit": {
			set: func(r *rig) { r.cfg.Limits.ResultBytes = 100 },
			disturb: func(t *testing.T, all trio) {
				ctx, cancel := waitContext()
				defer cancel()
				if _, err := all[0].g.Propose(ctx, service.Command{Data: []byte("big")}); !errors.Is(err, engine.ErrResultGone) {
					t.Error(err)
				}
			},
		},
		"retries": {disturb: func(_ *testing.T, all trio) {
			id := all[0].session(1)
			for range 3 {
				all[0].mustAdd(1, service.Session{ID: id, Seq: 1})
			}
		}},
		"another leader": {disturb: func(_ *testing.T, all trio) { all.setLeader(1); all.setLeader(0) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newTrio(t, func(r *rig) {
					r.shared.digest = true
					if x.set != nil {
						x.set(r)
					}
				})
				all.execute(t, 10)
				x.disturb(t, all)
				all.execute(t, 10)
				all.execute(t, 10)
				if got := all.quarantined(t); got != nil {
					t.Fatalf("%v is quarantined", got)
				}
				_, number, _, _ := all[0].g.a.progress.Get()
				for _, s := range all[0].g.Status().Digests.Standings {
					if s.Agreed != number {
						t.Errorf("%s was last compared at %d of %d", s.Node, s.Agreed, number)
					}
				}
				all[2].wrongBy(1)
				all.execute(t, 10)
				if got := all.quarantined(t); !slices.Equal(got, []engine.NodeID{"c"}) {
					t.Errorf("wrong results were not found afterwards: %v", got)
				}
			})
		})
	}
}

func (r *rig) snapshot() {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Snapshot(ctx); err != nil {
		r.t.Fatal(err)
	}
}

// restore takes a backup, executes some commands, and then restores the backup.
func (all trio) restore(t *testing.T) {
	t.Helper()
	all.restoreAfter(t, 3)
}

func (all trio) restoreAfter(t *testing.T, commands int) {
	t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	var archive bytes.Buffer
	if _, err := all[0].g.Backup(ctx, &archive); err != nil {
		t.Fatal(err)
	}
	all.execute(t, commands)
	var hash [32]byte
	for _, r := range all {
		var err error
		if hash, _, err = r.g.StageRestore(ctx, bytes.NewReader(archive.Bytes())); err != nil {
			t.Fatal(err)
		}
	}
	if err := all[0].restore(ctx, hash); err != nil {
		t.Fatal(err)
	}
}

// The diverged replica becomes the leader before its results are compared, and hears of one voter before the other.
func TestNewLeaderWaitsForTheDecidingDigest(t *testing.T) {
	for name, x := range map[string]struct {
		unheardFor  time.Duration
		quarantined []engine.NodeID
		disputed    int
	}{
		"it is late":       {firstReportWithin * 3 / 4, []engine.NodeID{"b"}, 0},
		"its node is down": {time.Hour, nil, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				heardAt := time.Now().Add(10*time.Second + x.unheardFor)
				all := newTrio(t, func(r *rig) {
					peers := r.cfg.PeerState
					r.cfg.PeerState = func(id engine.NodeID) (service.ReplicaStatus, bool) {
						if r.cfg.Self == "a" || id == "c" && time.Now().Before(heardAt) {
							return service.ReplicaStatus{}, false
						}
						return peers(id)
					}
				})
				all[1].wrongBy(1)
				all.execute(t, 1)
				all.setLeader(1)
				all.execute(t, 0)
				if d := all[1].g.Status().Digests; !slices.Equal(all.quarantined(t), x.quarantined) || d.Disputed() != x.disputed {
					t.Errorf("%+v", d)
				}
			})
		})
	}
}
