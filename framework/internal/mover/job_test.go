package mover

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/service"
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
