package framework_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func TestOnCrashReachesEveryReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.atLevel(level.Max, nodes...)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "a note")
		for _, do := range []service.OnCrash{service.Skip, service.Halt} {
			r.must(nodes[0].SetOnCrash(r.ctx(15*time.Second), "notes", do))
			for _, n := range nodes {
				if s, err := n.LocalStatus("notes"); err != nil || s.SkipsCrashes != (do == service.Skip) {
					t.Errorf("after %s: %v, %v", do, s.SkipsCrashes, err)
				}
			}
		}
		for group, do := range map[string]service.OnCrash{"notes": "ignore", service.SystemGroup: service.Skip} {
			if err := nodes[0].SetOnCrash(r.ctx(15*time.Second), group, do); !errors.Is(err, engine.ErrInvalid) {
				t.Errorf("%s for %s: %v", do, group, err)
			}
		}
	})
}

func TestSkippingNeedsItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade = true }
		n := r.form(3)[0]
		r.create(n, "notes", 3)
		_, created := n.CreateGroup(r.ctx(15*time.Second), service.GroupSpec{Name: "bold", Machine: "builtin:notes", OnCrash: service.Skip})
		if set := n.SetOnCrash(r.ctx(15*time.Second), "notes", service.Skip); !errors.Is(created, engine.ErrUnsupported) || !errors.Is(set, engine.ErrUnsupported) {
			t.Errorf("create: %v; set: %v", created, set)
		}
		r.must(n.SetOnCrash(r.ctx(15*time.Second), "notes", service.Halt))
	})
}
