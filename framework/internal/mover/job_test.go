package mover

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestResultOfAnEndedMove(t *testing.T) {
	reason := errors.New("its node is gone")
	for name, c := range map[string]struct {
		job    job
		placed []engine.NodeID
		want   error
	}{
		"replaced":              {job{Move: catalogue.Move{From: "a", To: "b"}}, []engine.NodeID{"b"}, nil},
		"old replica is left":   {job{Move: catalogue.Move{From: "a", To: "b"}}, []engine.NodeID{"a", "b"}, engine.ErrNotCaughtUp},
		"aborted by this job":   {job{Move: catalogue.Move{From: "a", To: "b"}, aborted: reason}, []engine.NodeID{"a"}, reason},
		"aborted by another":    {job{Move: catalogue.Move{From: "a", To: "b"}}, []engine.NodeID{"a"}, engine.ErrNotCaughtUp},
		"aborted too late":      {job{Move: catalogue.Move{From: "a", To: "b", Back: true}, aborted: reason}, []engine.NodeID{"b"}, nil},
		"learner added":         {job{Move: catalogue.Move{To: "b"}}, []engine.NodeID{"a", "b"}, nil},
		"learner added, undone": {job{Move: catalogue.Move{To: "b", Back: true}, aborted: reason}, []engine.NodeID{"a", "b"}, reason},
	} {
		g := plan.Group{State: new(catalogue.State), Group: &catalogue.Group{GroupInfo: service.GroupInfo{Placed: c.placed}}, Status: &service.GroupStatus{}}
		if err := c.job.result(g); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestReplacementInPlaceThatIsGivenUpClaimsNoChange(t *testing.T) {
	fixed := &catalogue.Compiled{Partial: map[string]catalogue.Restrictions{"paxos": {FixedMembers: true}}}
	g := plan.Group{
		State:  &catalogue.State{Level: level.MembersByEras, Nodes: []catalogue.Node{{ID: "a", Compiled: fixed}}},
		Group:  &catalogue.Group{GroupInfo: service.GroupInfo{GroupSpec: service.GroupSpec{Engine: "paxos"}, Placed: []engine.NodeID{"a"}}},
		Status: &service.GroupStatus{Replicas: []service.ReplicaStatus{{Node: "a", Suffrage: engine.Voter.String(), Condition: service.Unreachable}}},
	}
	reason := errors.New("its node is gone")
	j := job{Move: catalogue.Move{From: "a", To: "a", Back: true}, aborted: reason, members: new(uint64(1))}
	for members, want := range map[uint64]error{1: reason, 2: engine.ErrMaybe} {
		g.Status.Membership.ID = members
		err := j.result(g)
		if !errors.Is(err, want) {
			t.Errorf("with the members %d: got %v, want %v", members, err, want)
		}
	}
}
