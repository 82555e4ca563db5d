package framework_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// falseStatus is an engine that reports a false status.
type falseStatus struct {
	engine.Engine
	alter func(*engine.Status)
}

func (a falseStatus) Status() engine.Status {
	s := a.Engine.Status()
	a.alter(&s)
	return s
}

// falseNotes returns a driver that falsifies the status of the group named "notes".
func falseNotes(alter func(s *engine.Status)) engine.Driver {
	d := newSharedWorld().driver()
	open := d.New
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		e, err := open(ctx, c)
		if err != nil || c.Group.Name != "notes" {
			return e, err
		}
		return falseStatus{e, alter}, nil
	}
	return d
}

// A replica whose disk hangs does not take part in its group, but its node must still
// serve the group.
func TestNodeAsksOthersIfItsReplicaKnowsNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, falseNotes(func(s *engine.Status) {
			if s.Role == engine.RoleFollower {
				s.Leader, s.Warning = "", "a storage call has not returned"
			}
		}))
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		_, followers, _ := hosts(t, r, nodes, "notes")
		if _, err := followers[0].Propose(r.ctx(beforeGivenUp), "notes", service.Command{Data: []byte("x")}); err != nil {
			t.Error(err)
		}
		if a, err := followers[0].Query(r.ctx(beforeGivenUp), "notes", service.ReadQuery{}); err != nil || string(a.Value) != "x" {
			t.Errorf("a read: %q, %v", a.Value, err)
		}
	})
}

// A new leader does not know yet which entries a follower has, and the follower does not
// know which entries it lacks. The status must show the right lag anyway.
func TestLagBeforeTheFirstAcknowledgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, falseNotes(func(s *engine.Status) {
			if s.Role == engine.RoleFollower {
				s.Last, s.Commit = 1, 1
			}
			for i := range s.Peers {
				s.Peers[i].Match = 0
			}
		}))
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		hosts(t, r, nodes, "notes")
		r.eventually("every replica has reported, and lags by what it lacks", func() bool {
			s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
			var last engine.Position
			for _, x := range s.Replicas {
				last = max(last, x.Last)
			}
			return err == nil && len(s.Replicas) == 3 && !slices.ContainsFunc(s.Replicas, func(x service.ReplicaStatus) bool {
				return x.Last == 0 || x.Lag != int64(last-x.Last)
			})
		})
	})
}
