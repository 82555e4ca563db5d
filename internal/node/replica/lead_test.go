package replica

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// newLeader returns the leader of a group with the other members b and c, in a synctest
// bubble. The given statuses of b and c are what PeerState returns.
func newLeader(t *testing.T, peers map[engine.NodeID]service.ReplicaStatus, set func(*rig)) *rig {
	r := newRig(t, func(r *rig) {
		r.cfg.Dir, r.engine.NotLeader = "", true
		r.engine.Members = []engine.Member{{ID: "b"}, {ID: "c"}}
		r.cfg.PeerState = func(id engine.NodeID) (service.ReplicaStatus, bool) {
			p, ok := peers[id]
			p.Node, p.Reachable = id, ok
			return p, ok
		}
		if set != nil {
			set(r)
		}
	})
	synctest.Wait() // the machine must run before the replica leads
	r.engine.Lead(true)
	return r
}

func running(applied engine.Position) service.ReplicaStatus {
	return service.ReplicaStatus{Applied: applied, Machine: service.MachineStatus{State: "running"}}
}

func down() service.ReplicaStatus {
	return service.ReplicaStatus{Machine: service.MachineStatus{State: "down"}}
}

// breakMachine crashes the machine. No new machine can be started after that.
func (r *rig) breakMachine() {
	r.shared.mu.Lock()
	r.shared.dieAt[1], r.shared.factoryErr = 1, errors.New("no such file")
	r.shared.mu.Unlock()
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(int, service.Receipt, error) {})
	synctest.Wait()
}

func TestLeaderWithoutAMachineTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[engine.NodeID]service.ReplicaStatus{"b": running(5), "c": running(7)}
		r := newLeader(t, peers, nil)
		time.Sleep(time.Minute)
		if got := r.engine.Transferred(); len(got) != 0 {
			t.Fatalf("transferred leadership to %v, although the machine ran", got)
		}
		r.engine.OnTransfer = func(int) error { r.engine.Lead(false); return nil }
		r.breakMachine()
		// Leadership must move at once, before any time passes.
		if got := r.engine.Transferred(); !slices.Equal(got, []engine.NodeID{"c"}) {
			t.Errorf("transferred leadership to %v", got)
		}
	})
}

func TestLeadershipReturnsToItsPlaceOnlyWhenThatAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isBack atomic.Bool
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(5), "c": running(5)}, func(r *rig) {
			r.cfg.MayLead = func(id engine.NodeID) bool { return id == "b" }
			r.cfg.FreshPeerState = func(context.Context, engine.NodeID) (service.ReplicaStatus, bool) { return running(5), isBack.Load() }
			r.engine.OnTransfer = func(int) error { r.engine.Lead(false); return nil }
		})
		time.Sleep(ContactBound)
		if got := r.engine.Transferred(); len(got) != 0 {
			t.Fatalf("transferred leadership to %v, which does not answer", got)
		}
		isBack.Store(true)
		time.Sleep(time.Minute)
		if got := r.engine.Transferred(); !slices.Equal(got, []engine.NodeID{"b"}) {
			t.Errorf("transferred leadership to %v", got)
		}
	})
}

// The node counts the former leader's outage only in a group that is not quiet.
func TestNewLeaderIsNotQuietWhileItWaitsForTheFormerOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isAsked atomic.Bool
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(5), "c": running(5)}, func(r *rig) {
			r.cfg.MayLead = func(id engine.NodeID) bool { return id == "b" }
			r.cfg.FreshPeerState = func(ctx context.Context, _ engine.NodeID) (service.ReplicaStatus, bool) {
				isAsked.Store(true)
				<-ctx.Done()
				return service.ReplicaStatus{}, false
			}
		})
		if synctest.Wait(); !isAsked.Load() || r.g.Quiet() {
			t.Errorf("has asked: %t; is quiet: %t", isAsked.Load(), r.g.Quiet())
		}
	})
}

func TestFailedLeadershipTransferIsRetried(t *testing.T) {
	for name, err := range map[string]error{"with an error": errors.New("no"), "silently": nil} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(5), "c": down()}, nil)
				r.engine.OnTransfer = func(n int) error {
					if n < 4 {
						return err
					}
					r.engine.Lead(false)
					return nil
				}
				synctest.Wait()
				r.breakMachine()
				time.Sleep(time.Minute)
				if got := r.engine.Transferred(); len(got) != 4 {
					t.Errorf("%d attempts in a minute", len(got))
				}
			})
		})
	}
}

func TestLeadershipTransferRetriesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(5)}, nil)
		r.engine.OnTransfer = func(int) error { return errors.New("no") }
		synctest.Wait()
		r.breakMachine()
		time.Sleep(10 * time.Minute)
		if got := len(r.engine.Transferred()); got < 10 || got > 60 {
			t.Errorf("%d attempts in ten minutes", got)
		}
	})
}

func TestNoLeadershipTransferWithoutAHealthierReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		learner := running(9)
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": down(), "d": learner}, func(r *rig) {
			r.engine.Members = append(r.engine.Members, engine.Member{ID: "d", Suffrage: engine.Learner})
		})
		synctest.Wait()
		r.breakMachine()
		time.Sleep(10 * time.Minute)
		if got := r.engine.Transferred(); len(got) != 0 {
			t.Errorf("transferred leadership to %v", got)
		}
	})
}

// Without PeerState the engine chooses the next leader, even one whose machine is down.
// If all machines are down, leadership must not circulate without a pause.
func TestLeadershipCirculatesSlowlyIfAllMachinesAreDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, nil, func(r *rig) { r.cfg.PeerState = nil })
		synctest.Wait()
		r.engine.OnTransfer = func(int) error { // leadership returns at once
			r.engine.Lead(false)
			r.engine.Lead(true)
			return nil
		}
		r.breakMachine()
		time.Sleep(10 * time.Minute)
		if got := len(r.engine.Transferred()); got < 2 || got > 60 {
			t.Errorf("%d leadership transfers in ten minutes", got)
		}
	})
}

func TestLeaderWithAHungMachineTransfersLeadership(t *testing.T) {
	for _, method := range []string{"apply", "snapshot", "restore"} {
		t.Run(method, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				archive := archiveOf(t, 1)
				r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(5)}, nil)
				hash := r.stagedFrom(archive)
				_, unblock := r.shared.block(method, false)
				ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
				defer cancel()
				switch method {
				case "apply":
					_, _ = r.g.Propose(ctx, service.Command{Data: num(1)})
				case "snapshot":
					_, _ = r.g.Snapshot(ctx)
				case "restore":
					_ = r.restore(ctx, hash)
				}
				if got := r.engine.Transferred(); len(got) == 0 {
					t.Errorf("leadership was not transferred: %+v", r.g.Status().Machine)
				}
				unblock()
			})
		})
	}
}

// ahead returns the given status, with a clock that is ahead of this node's by the given
// time.
func ahead(s service.ReplicaStatus, d time.Duration) service.ReplicaStatus {
	s.ClockAhead = &d
	return s
}

func TestClockSkew(t *testing.T) {
	const off = 2 * time.Second
	up := running(5)
	for name, c := range map[string]struct {
		lag    time.Duration // how far this node's clock is behind the group's time
		peers  map[engine.NodeID]service.ReplicaStatus
		warned bool
		to     []engine.NodeID
	}{
		"all clocks equal":                 {peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, 0), "c": ahead(up, time.Millisecond)}},
		"behind, other clocks not known":   {lag: off, peers: map[engine.NodeID]service.ReplicaStatus{"b": up, "c": up}, warned: true},
		"all clocks behind":                {lag: off, peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, 0), "c": ahead(up, 0)}, warned: true},
		"all but one behind":               {lag: off, peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, 0), "c": ahead(up, off)}, warned: true}, // c would hand back
		"only this clock is behind":        {lag: off, peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(down(), off), "c": ahead(up, off)}, warned: true, to: []engine.NodeID{"c"}},
		"the other of two is not behind":   {lag: off, peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, off)}, warned: true, to: []engine.NodeID{"b"}},
		"ahead of the others, and behind":  {lag: off, peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, -off), "c": ahead(down(), -off)}, warned: true, to: []engine.NodeID{"b"}},
		"a follower's clock differs":       {peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, off), "c": ahead(up, 0)}},
		"the leader's clock differs":       {peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, -off), "c": ahead(down(), -off)}, warned: true, to: []engine.NodeID{"b"}},
		"no other replica can lead":        {peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(down(), -off), "c": ahead(down(), -off)}, warned: true},
		"two voters with different clocks": {peers: map[engine.NodeID]service.ReplicaStatus{"b": ahead(up, off)}, warned: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var behind atomic.Int64
				r := newLeader(t, c.peers, func(r *rig) {
					r.cfg.Now = func() time.Time { return time.Now().Add(-time.Duration(behind.Load())) }
				})
				r.mustAdd(1, service.Session{})
				synctest.Wait()
				r.engine.OnTransfer = func(int) error { r.engine.Lead(false); return nil }
				behind.Store(int64(c.lag))
				time.Sleep(time.Second)
				if s := r.g.Status(); (s.Warning != "") != c.warned && len(c.to) == 0 {
					t.Errorf("warning %q", s.Warning)
				}
				if got := r.engine.Transferred(); !slices.Equal(got, c.to) {
					t.Errorf("transferred leadership to %v", got)
				}
				behind.Store(0)
			})
		})
	}
}

// What a leader has found out does not show in the next term, even if that begins while a round still runs.
func TestNewTermStartsWithFreshState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		aside := ahead(down(), time.Minute)
		aside.Machine.Aside = true
		inRound := make(chan struct{})
		defer close(inRound)
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": ahead(running(5), time.Minute), "c": aside}, func(r *rig) {
			r.engine.OnTransfer = func(int) error { <-inRound; return nil }
			r.engine.Peers = []engine.PeerProgress{{Node: "c", Contact: time.Now()}}
		})
		synctest.Wait()
		_, first := r.g.leaderLoop.current()
		if _, again := r.g.leaderLoop.current(); first == nil || again != first {
			t.Fatal("the term has no leader, or two")
		}
		if r.g.Status().Warning == "" || first.peersAside.Load() == nil {
			t.Fatal("the leader has not noticed its clock, or the member that stands aside")
		}

		r.engine.Lead(true)
		if w := r.g.Status().Warning; w != "" {
			t.Errorf("the new term begins with the warning %q", w)
		}
		if _, second := r.g.leaderLoop.current(); second.peersAside.Load() != nil || second.followers.rounds != nil {
			t.Error("the new term begins with what the old one knew of the members")
		}

		r.engine.Lead(false)
		if _, l := r.g.leaderLoop.current(); l != nil || r.g.leaderLoop.holder.Load() != nil {
			t.Error("a follower keeps its leader")
		}
	})
}

// A deadline may have passed before the leader learns of it: a command can set one in
// the past, and the previous leader may have had no time for a tick.
func TestTickForADeadlineInThePast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) {
			r.cfg.Dir = ""
			r.shared.ticks = true
			r.shared.due = func(e fsm.Entry) int64 { return e.Time - 1 }
		})
		time.Sleep(5 * time.Second)
		synctest.Wait()
		before := len(r.shared.ticked)
		r.mustAdd(1, service.Session{})
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if now := len(r.shared.ticked); now != before+1 {
			t.Errorf("%d ticks, then %d", before, now)
		}
	})
}

// While a deadline stays overdue, the leader soon proposes at most one tick a second, and
// none while the machine hangs.
func TestTicksAreLimitedToOneASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) {
			r.cfg.Dir = ""
			r.shared.ticks = true
			r.shared.overdue = true
		})
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := len(r.shared.ticked); n < 30 || n > 70 {
			t.Errorf("%d ticks in a minute", n)
		}
		_, unblock := r.shared.block("apply", false)
		time.Sleep(10 * time.Second)
		before := r.engine.Status().Last
		time.Sleep(time.Hour)
		if now := r.engine.Status().Last; now != before {
			t.Errorf("the log grew from %d to %d while the machine hung", before, now)
		}
		unblock()
	})
}
