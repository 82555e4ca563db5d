package framework_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

type notesWithTypedCalls struct{ notes }

func (m *notesWithTypedCalls) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.notes.Open(ctx)
	o.Capabilities.TypedCalls = true
	return o, err
}

func TestRollbackLocksNoTokenOut_extended(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		n, untyped := r.nodes[0], r.deploy("first")
		r.deploy("typed")
		rule := func(right service.Right, keys string) service.AccessRule {
			return service.AccessRule{Right: right, Groups: "notes", Keys: keys}
		}
		rollBackWith := func(rules ...service.AccessRule) error {
			r.must(n.SetAccess(r.ctx(time.Minute), service.Grant{Name: "shop", Certificate: "client/shop", Rules: rules}))
			_, err := n.Upgrade(r.ctx(time.Minute), "notes", untyped, service.UpgradeOptions{})
			r.must(n.RemoveAccess(r.ctx(time.Minute), "shop"))
			return err
		}
		for i, err := range []error{
			rollBackWith(rule(service.MayCommand, "buy"), rule(service.MayRead, "")),
			rollBackWith(rule(service.MayQuery, "price"), rule(service.MayRead, "topic")),
		} {
			if !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), `access "shop"`) {
				t.Errorf("rules %d: %v", i, err)
			}
		}
		r.must(rollBackWith(rule(service.MayCommand, "buy"), rule(service.MayWrite, "")))
		r.runs(untyped, r.nodes...)
	})
}
