package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// askingEngine is a follower whose leader answers as the test says.
type askingEngine struct {
	engine.Engine
	answer atomic.Pointer[func(done func(engine.Position, error))]
}

func (e *askingEngine) ReadIndexAtFollower(done func(engine.Position, error)) {
	(*e.answer.Load())(done)
}

// askingFollower is a replica with an askingEngine.
type askingFollower struct {
	*rig
	asking askingEngine
	config engine.Config
	fenced atomic.Bool
}

func newAskingFollower(t *testing.T) *askingFollower {
	f := new(askingFollower)
	f.rig = newRig(t, func(r *rig) {
		r.cfg.Dir, r.engine.NotLeader, r.shared.ignoresTime = "", true, true
		r.cfg.ClusterTime = func(now time.Time) (time.Time, bool) { return now, !f.fenced.Load() }
		r.cfg.Engine.New = func(ctx context.Context, c engine.Config) (_ engine.Engine, err error) {
			f.config = c
			f.asking.Engine, err = r.engine.Driver().New(ctx, c)
			return &f.asking, err
		}
	})
	synctest.Wait()
	return f
}

func (f *askingFollower) leaderAnswers(after time.Duration, at engine.Position, err error) {
	f.asking.answer.Store(new(func(done func(engine.Position, error)) { time.AfterFunc(after, func() { done(at, err) }) }))
}

func (f *askingFollower) commit() {
	f.engine.Append(engine.Entry{Kind: engine.KindCommand, Data: entryOf(&codec.Header{Origin: 1, Time: 1}, num(1))})
}

func (f *askingFollower) read(ctx context.Context) (a service.Answer, took time.Duration, err error) {
	start := time.Now()
	a, err = notify.Await(service.ReadQuery{}, func(qs []service.ReadQuery, done func(int, service.Answer, error)) {
		f.g.QueryAsFollower(ctx, qs, done)
	})
	return a, time.Since(start), err
}

func TestFollowerLeavesAnOldTimeToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newAskingFollower(t)
		f.g.a.machineTimers.timeless.Store(false)
		f.engine.Append(engine.Entry{Kind: engine.KindCommand, Data: entryOf(&codec.Header{Origin: 1, Time: time.Now().UnixNano()}, num(1))})
		time.Sleep(queryTimeAge / 2)
		if !f.g.ReadsAsFollower() {
			t.Error("the time is recent, and the follower does not read")
		}
		if time.Sleep(queryTimeAge); f.g.ReadsAsFollower() {
			t.Error("the follower reads with an old time")
		}
	})
}

func TestFollowerAnswersOnceItHasAppliedThePosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newAskingFollower(t)
		if !f.g.ReadsAsFollower() {
			t.Fatal("a healthy follower leaves reads to the leader")
		}
		f.commit()
		synctest.Wait()
		f.commit() // the follower gathers this one, and gets the third only after the leader's answer
		f.leaderAnswers(time.Millisecond, 3, nil)
		time.AfterFunc(2*time.Millisecond, f.commit)
		a, took, err := f.read(t.Context())
		if err != nil || binary.LittleEndian.Uint64(a.Value) != 3 || a.Token.Number != 3 || a.Time.UnixNano() != 1 || took != 2*time.Millisecond {
			t.Errorf("%+v after %s, %v", a, took, err)
		}
	})
}

func TestFollowerThatIsBehindLeavesReadsToTheLeader(t *testing.T) {
	for roundTrip, wait := range map[time.Duration]time.Duration{time.Millisecond: applyWaitMin, 80 * time.Millisecond: 80 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			f := newAskingFollower(t)
			f.leaderAnswers(roundTrip, 1, nil)
			if _, took, err := f.read(t.Context()); !errors.Is(err, engine.ErrNotLeader) || took != roundTrip+wait {
				t.Errorf("%v after %s", err, took)
			}
			if time.Sleep(2 * followerRest); f.g.ReadsAsFollower() {
				t.Error("the follower tries again before it has caught up")
			}
			f.commit()
			if awaitFollowers(); !f.g.ReadsAsFollower() {
				t.Error("the follower has caught up, and does not try again")
			}
		})
	}
}

func TestFollowerWithoutAPositionLeavesReadsToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newAskingFollower(t)
		f.leaderAnswers(0, 0, engine.ErrNotLeader)
		if _, took, err := f.read(t.Context()); !errors.Is(err, engine.ErrNotLeader) || took != 0 || !f.g.ReadsAsFollower() {
			t.Errorf("after a refusal: %v after %s", err, took)
		}
		f.asking.answer.Store(new(func(func(engine.Position, error)) {}))
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, _, err := f.read(short); !errors.Is(err, engine.ErrNoQuorum) || !f.g.ReadsAsFollower() {
			t.Errorf("after the caller's deadline: %v", err)
		}
		if _, took, err := f.read(t.Context()); !errors.Is(err, engine.ErrNotLeader) || took != f.g.cfg.MachineStallAfter || f.g.ReadsAsFollower() {
			t.Errorf("without an answer: %v after %s", err, took)
		}
		if time.Sleep(followerRest); !f.g.ReadsAsFollower() {
			t.Error("the follower does not try again")
		}
	})
}

func TestQuarantinedFollowerLeavesReadsToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newAskingFollower(t)
		f.leaderAnswers(0, 0, nil)
		f.g.a.handle.SetQuarantined("its results differ")
		if _, _, err := f.read(t.Context()); !errors.Is(err, engine.ErrNotLeader) || f.g.ReadsAsFollower() {
			t.Error(err)
		}
	})
}

func TestEveryMemberThatFollowsALeaderReads(t *testing.T) {
	members := []engine.Member{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}, {ID: "e"}, {ID: "learner", Suffrage: engine.Learner}}
	for _, c := range []struct {
		self, leader engine.NodeID
		role         engine.Role
		want         bool
	}{
		{"b", "a", engine.RoleFollower, true},
		{"learner", "a", engine.RoleLearner, true},
		{"stranger", "a", engine.RoleLearner, false},
		{"b", "", engine.RoleFollower, false},
		{"b", "a", engine.RoleCandidate, false},
		{"a", "a", engine.RoleLeader, false},
	} {
		s := engine.Status{Role: c.role, Leader: c.leader, Membership: engine.Membership{Members: members}}
		if followsLeader(&s, c.self) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

// The follower has heard of no switch, and the old engine names the position of the seal. The next engine may have
// acknowledged commands by then.
func TestFollowerServesNoReadAtASeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newAskingFollower(t)
		f.commit()
		f.leaderAnswers(time.Millisecond, 2, nil)
		seal := binary.LittleEndian.AppendUint64([]byte("\x00diarchy era S"), 7)
		time.AfterFunc(2*time.Millisecond, func() { f.engine.Append(engine.Entry{Kind: engine.KindControl, Data: seal}) })
		if _, took, err := f.read(t.Context()); !errors.Is(err, engine.ErrNotLeader) || took != 2*time.Millisecond {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

func TestEngineKnowsOfTheFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newAskingFollower(t)
		for _, fenced := range []bool{true, false} {
			f.fenced.Store(fenced)
			if f.config.IsFenced() != fenced || f.g.ReadsAsFollower() == fenced {
				t.Errorf("wrong while fenced is %t", fenced)
			}
		}
	})
}
