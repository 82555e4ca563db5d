package replica

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/fakeengine"
)

// restartAsFollower returns the status that the leader gives. While that is nil, the leader does not answer.
func (r *rig) restartAsFollower() *atomic.Pointer[service.ReplicaStatus] {
	leader := new(atomic.Pointer[service.ReplicaStatus])
	r.close()
	r.engine.NotLeader = true
	r.cfg.FreshPeerState = func(context.Context, engine.NodeID) (service.ReplicaStatus, bool) {
		if s := leader.Load(); s != nil {
			return *s, true
		}
		return service.ReplicaStatus{}, false
	}
	r.open()
	return leader
}

func (r *rig) expectStaleReads(when string, want error) {
	r.t.Helper()
	elapse(2 * freshnessPauseMax)
	_, read := r.g.Query(r.ctx(), service.ReadQuery{Consistency: service.Stale})
	view := r.g.View(r.ctx(), service.Answer{}, func(fsm.Machine) {})
	if !errors.Is(read, want) || !errors.Is(view, want) {
		r.t.Errorf("%s: a read gets %v, a view gets %v, want %v", when, read, view, want)
	}
}

func TestStaleReadsBeginWhenAFollowerHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.mustAdd(7, service.Session{})
		last := r.g.Status().Last
		r.engine.CommitUnknown = true
		leader := r.restartAsFollower()
		r.expectStaleReads("the leader is silent", engine.ErrNotLeader)
		if _, err := r.g.BackupHere(r.ctx(), io.Discard); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("the backup of an empty replica: %v", err)
		}
		leader.Store(&service.ReplicaStatus{Role: "follower", Term: 1})
		r.expectStaleReads("the leader has stepped down", engine.ErrNotLeader)
		leader.Store(&service.ReplicaStatus{Role: "leader", Term: 1, Last: last + 100})
		r.expectStaleReads("the leader does not know yet what is committed", engine.ErrNotLeader)
		r.engine.AnnounceAll()
		r.expectStaleReads("the replica has applied only its own log", engine.ErrNotLeader)
		if _, err := r.g.BackupHere(r.ctx(), io.Discard); err != nil {
			t.Errorf("the replica's data cannot be rescued: %v", err)
		}
		leader.Store(&service.ReplicaStatus{Role: "leader", Term: 2, Last: last})
		r.engine.Lead(false)
		elapse(time.Second)
		leader.Store(nil)
		r.engine.Lead(false)
		r.expectStaleReads("the next leader had a shorter log, and is gone", nil)
	})
}

func TestHaltedFollowerServesOnlyIfItsLeaderIsHaltedToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, nil)
		halted := r.g.Status()
		leader := r.restartAsFollower()
		leader.Store(&service.ReplicaStatus{Role: "leader", Term: halted.Term, Last: halted.Last})
		r.expectStaleReads("the leader has passed the command", engine.ErrNotLeader)
		leader.Store(&halted)
		r.expectStaleReads("the leader is halted", nil)
	})
}

func TestNewLeaderReadsWhatItsPredecessorsHaveAcknowledged(t *testing.T) {
	for _, c := range []service.Consistency{service.FromLeader, service.Stale} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			written := r.mustAdd(7, service.Session{}).Token
			r.close()
			r.engine.CommitUnknown = true
			r.engine.Hold()
			r.open()
			synctest.Wait()
			time.AfterFunc(100*time.Millisecond, r.engine.AnnounceAll)
			if a, err := r.g.Query(r.ctx(), service.ReadQuery{Consistency: c}); err != nil || a.Token != written {
				t.Errorf("a %s read is answered from %v, want %v: %v", c, a.Token, written, err)
			}
		})
	}
}

// switchAndWrite leaves a switch of engines unfinished, with a command in the new engine. After a restart, neither
// engine knows what is committed. prepare starts the new one again.
func (r *rig) switchAndWrite() (next *fakeengine.Engine, prepare func()) {
	next = &fakeengine.Engine{}
	prepare = func() {
		r.must(r.g.PrepareEra(r.ctx(), EraConfig{Era: service.Era{Number: 1, ID: 1}, Driver: next.Driver()}))
	}
	r.mustAdd(7, service.Session{})
	prepare()
	r.must(r.g.SealEra(r.ctx(), "a test"))
	r.mustAdd(1, service.Session{})
	r.engine.CommitUnknown, next.CommitUnknown = true, true
	return next, prepare
}

func TestFollowerDoesNotCatchUpWithASealedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		next, prepare := r.switchAndWrite()
		inNewEra, seal := r.g.Status(), r.g.Eras().Now.Base
		next.Lead(false)
		inNewEra.Term++
		leader := r.restartAsFollower()
		leader.Store(&service.ReplicaStatus{Role: "leader", Term: 1, Last: seal})
		r.expectStaleReads("the old engine has a leader again", engine.ErrNotLeader)
		r.engine.AnnounceAll()
		r.expectStaleReads("the replica has applied the seal", engine.ErrNotLeader)
		prepare()
		leader.Store(&inNewEra)
		r.expectStaleReads("the replica is in the new era", engine.ErrNotLeader)
		next.AnnounceAll()
		r.expectStaleReads("the replica has applied the new engine's log", nil)
	})
}

func TestLeaderOfASealedLogAnswersNoRead(t *testing.T) {
	for _, c := range []service.Consistency{service.FromLeader, service.Stale} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			_, prepare := r.switchAndWrite()
			seal := r.g.Eras().Now.Base
			r.close()
			r.engine.Last = seal
			r.engine.Hold()
			r.open()
			prepare()
			synctest.Wait()
			time.AfterFunc(100*time.Millisecond, r.engine.AnnounceAll)
			if a, err := r.g.Query(r.ctx(), service.ReadQuery{Consistency: c}); !errors.Is(err, engine.ErrNotLeader) {
				t.Errorf("a %s read is answered from %v: %v", c, a.Token, err)
			}
		})
	}
}

func TestGroupThatAwaitsItsRestoreDoesNotReadAsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClockedRig(t, level.NumbersJump)
		c.cfg.RestoreFirst = true
		c.restart()
		c.expectStaleReads("before the restore", engine.ErrBusy)
		_, linearizable := c.g.Query(c.ctx(), service.ReadQuery{})
		_, fromLeader := c.g.Query(c.ctx(), service.ReadQuery{Consistency: service.FromLeader})
		_, state := c.g.State(c.ctx(), service.StateQuery{})
		_, selection := c.g.Select(c.ctx(), service.SelectQuery{Statement: "select 1"})
		for i, err := range []error{linearizable, fromLeader, state, selection} {
			if !errors.Is(err, engine.ErrBusy) {
				t.Errorf("read %d: %v", i, err)
			}
		}
		c.restore(archiveOf(t, 10))
		c.expectStaleReads("after the restore", nil)
	})
}
