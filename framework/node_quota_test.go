package framework_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// TestQuotaThatCannotBeEnforced: the machine "notes" does not count its size.
func TestQuotaThatCannotBeEnforced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		n := r.form(3)[0]
		r.atLevel(level.Max, n)
		ignored := func() bool {
			s, err := n.GroupStatus(r.ctx(5*time.Second), "notes")
			return err == nil && slices.ContainsFunc(s.Health.Problems, func(p service.Problem) bool {
				return p.Name == "quota-ignored" && p.Command == "diarchy group quota notes none"
			})
		}
		_, err := n.CreateGroup(r.ctx(15*time.Second), GroupSpec{Name: "notes", Machine: "builtin:notes", Quota: 1000})
		r.must(err)
		r.propose(n, "notes", "a note")
		r.eventually("the problem", ignored)
		if err := n.SetQuota(r.ctx(15*time.Second), "notes", 2000); !errors.Is(err, ErrUnsupported) {
			t.Errorf("another quota: %v", err)
		}
		r.must(n.SetQuota(r.ctx(15*time.Second), "notes", 0))
		r.eventually("the end of the problem", func() bool { return !ignored() })
	})
}

func TestQuotaNeedsItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade = true }
		n := r.form(3)[0]
		r.create(n, "notes", 3)
		_, created := n.CreateGroup(r.ctx(15*time.Second), GroupSpec{Name: "limited", Machine: "builtin:notes", Quota: 1000})
		if set := n.SetQuota(r.ctx(15*time.Second), "notes", 0); !errors.Is(created, ErrUnsupported) || !errors.Is(set, ErrUnsupported) {
			t.Errorf("create: %v; set: %v", created, set)
		}
	})
}
