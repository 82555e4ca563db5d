package framework_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// refusingChanges treats a change of members like a proposal of the text "change of members".
type refusingChanges struct{ refusing }

func (e refusingChanges) Change(ctx context.Context, c engine.Change, basedOn uint64) error {
	if err := e.refusal(engine.Proposal{Data: []byte("change of members")}); err != nil {
		return err
	}
	return e.Engine.Change(ctx, c, basedOn)
}

func TestRefusalDoesNotHideAnEarlierEffect(t *testing.T) {
	destroy := func(ctx context.Context, n *rigNode) error { return n.DestroyGroup(ctx, "notes", "notes") }
	remove := func(ctx context.Context, n *rigNode) error {
		return n.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.Remove, Node: n.name})
	}
	upgrade := func(ctx context.Context, n *rigNode) error {
		_, err := n.Upgrade(ctx, "notes", "builtin:newer", service.UpgradeOptions{})
		return err
	}
	refusal := engine.ErrBusy.Because("the last cause")
	for what, c := range map[string]struct {
		call     func(context.Context, *rigNode) error
		proposal string // a part of those that fail
		failures []error
		want     error
	}{
		"only refused":      {destroy, string(catalogue.OpDestroy), []error{refusal}, refusal},
		"catalogue":         {destroy, string(catalogue.OpDestroy), []error{engine.ErrMaybe, refusal}, engine.ErrMaybe},
		"members":           {remove, "change of members", []error{engine.ErrMaybe, engine.ErrChangeInProgress, refusal}, engine.ErrMaybe},
		"upgrade":           {upgrade, "builtin:newer", []error{engine.ErrMaybe, refusal}, engine.ErrMaybe},
		"half of a removal": {remove, string(catalogue.OpUnplace), []error{refusal}, engine.ErrMaybe},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				failures := make(chan error, len(c.failures))
				for _, err := range c.failures {
					failures <- err
				}
				close(failures)
				d := newSharedWorld().driver()
				open := d.New
				d.New = func(ctx context.Context, cfg engine.Config) (engine.Engine, error) {
					e, err := open(ctx, cfg)
					return refusingChanges{refusing{e, cfg.Host, func(p engine.Proposal) error {
						if bytes.Contains(p.Data, []byte(c.proposal)) {
							return <-failures
						}
						return nil
					}}}, err
				}
				r := newRig(t, d)
				r.tune = func(cfg *NodeConfig) {
					machines := cfg.Machines
					cfg.Machines = func(group, _ string) (fsm.Factory, error) { return machines(group, "builtin:notes") }
				}
				_, followers, _ := hosts(t, r, wellCluster(r, 3), "notes")
				err := c.call(r.ctx(time.Minute), followers[0])
				if !errors.Is(err, c.want) || engine.HappenedOf(err) != engine.HappenedOf(c.want) || !strings.Contains(err.Error(), refusal.Message) {
					t.Errorf("happened: %s: %v", engine.HappenedOf(err), err)
				}
			})
		})
	}
}
