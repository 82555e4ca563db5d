package replica

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestNewMemberIsNotHeldUpByACutThatFails(t *testing.T) {
	for name, spoil := range map[string]func(*rig){
		"the snapshot fails":   func(r *rig) { r.engine.FailSnapshots(errors.New("no room")) },
		"nothing is committed": func(r *rig) { r.engine.Hold() },
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, func(r *rig) { // the member's build stays unknown
				r.cfg.FreshPeerState = func(context.Context, engine.NodeID) (service.ReplicaStatus, bool) {
					return service.ReplicaStatus{}, false
				}
			})
			r.mustAdd(1, service.Session{})
			spoil(r)
			add := func() error {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				return r.g.Change(ctx, engine.Change{Op: engine.AddLearner, Node: "new"}, 0, false)
			}
			err := add()
			if !errors.Is(err, engine.ErrChangeInProgress) {
				t.Errorf("%s: the first attempt: %v", name, err)
			}
			for attempts := 0; errors.Is(err, engine.ErrChangeInProgress) && attempts < 10; attempts++ {
				time.Sleep(10 * time.Second) // the work also ends between two attempts
				err = add()
			}
			if !errors.Is(err, engine.ErrUnsupported) { // the fake engine's answer to any change
				t.Errorf("%s: the change has not reached the engine: %v", name, err)
			}
		})
	}
}
