package framework_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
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
		_, err := n.CreateGroup(r.ctx(15*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Quota: 1000})
		r.must(err)
		r.propose(n, "notes", "a note")
		r.eventually("the problem", ignored)
		if err := n.SetQuota(r.ctx(15*time.Second), "notes", 2000); !errors.Is(err, engine.ErrUnsupported) {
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
		_, created := n.CreateGroup(r.ctx(15*time.Second), service.GroupSpec{Name: "limited", Machine: "builtin:notes", Quota: 1000})
		if set := n.SetQuota(r.ctx(15*time.Second), "notes", 0); !errors.Is(created, engine.ErrUnsupported) || !errors.Is(set, engine.ErrUnsupported) {
			t.Errorf("create: %v; set: %v", created, set)
		}
	})
}

// laterQuotas is an engine that gives each removal of a quota the QuotaAt 127, which the catalogue has not
// reached.
type laterQuotas struct{ engine.Engine }

func (e laterQuotas) Propose(batch []engine.Proposal) {
	const header, controlQuota = 25, 16
	batch = slices.Clone(batch)
	for i, p := range batch {
		if len(p.Data) == header+3 && bytes.HasPrefix(p.Data[header:], []byte{controlQuota, 0}) {
			batch[i].Data = append(bytes.Clone(p.Data[:header+2]), 127)
		}
	}
	e.Engine.Propose(batch)
}

// TestCatalogueLearnsOfALaterQuota: a recovery of the system group can lose a change that a group has.
func TestCatalogueLearnsOfALaterQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		driver := newSharedWorld().driver()
		open := driver.New
		driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := open(ctx, c)
			return laterQuotas{e}, err
		}
		r := newRig(t, driver)
		n := r.form(3)[0]
		r.atLevel(level.Max, n)
		r.create(n, "notes", 3)
		r.must(n.SetQuota(r.ctx(15*time.Second), "notes", 0))
		r.eventually("the catalogue has the group's change", func() bool {
			s, err := n.GroupStatus(r.ctx(5*time.Second), "notes")
			return err == nil && s.QuotaAt == 127
		})
	})
}
