package framework_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func TestKeysAndLimitsNeedTheirLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade = true }
		n := r.form(3)[0]
		r.create(n, "notes", 3)
		ctx := r.ctx(time.Minute)
		_, created := n.CreateGroup(ctx, service.GroupSpec{Name: "limited", Machine: "builtin:notes", Limits: service.Limits{Keys: 5}})
		_, proposed := n.Propose(ctx, "notes", service.Command{Key: service.IdempotencyKey{Name: "a"}})
		for i, err := range []error{created, proposed, n.CheckKeys(ctx), n.SetLimits(ctx, "notes", service.Limits{Sessions: 20_000})} {
			if !errors.Is(err, engine.ErrUnsupported) {
				t.Errorf("%d: %v", i, err)
			}
		}
	})
}

func TestRaisedLimitsApplyOnEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		n, ctx := nodes[0], r.ctx(5*time.Minute)
		r.atLevel(level.Max, nodes...)
		configured := service.GroupSpec{Name: "notes", Machine: "builtin:notes", Limits: service.Limits{Keys: 1, Sessions: 50}}
		_, err := n.Ensure(ctx, configured)
		r.must(err)
		expect := func(key string, want error) {
			t.Helper()
			for i, n := range nodes {
				got, err := n.Propose(ctx, "notes", service.Command{Data: []byte(key), Key: service.IdempotencyKey{Name: key, Owner: 7}})
				if !errors.Is(err, want) || err == nil && got.Duplicate != (i > 0) {
					t.Fatalf("%s on node %d: %+v, %v", key, i, got, err)
				}
			}
		}
		expect("a", nil)
		for _, refused := range []service.Limits{{Keys: 9, Sessions: 49}, {Keys: 9, CommandBytes: 2 << 20}, {Keys: -1}, {Keys: 9, ResultBytes: 1 << 30}} {
			if err := n.SetLimits(ctx, "notes", refused); !errors.Is(err, engine.ErrInvalid) {
				t.Errorf("%+v: %v", refused, err)
			}
		}
		expect("b", engine.ErrTooManyKeys)
		r.eventually("status warns", func() bool {
			s, err := n.GroupStatus(ctx, "notes")
			return err == nil && len(s.Health.Problems) == 1 && s.Health.Problems[0].Command == "diarchy group limits notes --keys 2"
		})
		r.must(n.SetLimits(ctx, "notes", service.Limits{Keys: 2, Sessions: 60}))
		expect("b", nil)
		if g, err := n.Ensure(ctx, configured); err != nil || g.Limits.Sessions != 60 || g.OriginalLimits().Sessions != 50 {
			t.Errorf("with the old configuration: %+v, %v", g, err)
		}
	})
}

func TestKeysAreNotFullForARemovedCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		n, ctx := nodes[0], r.ctx(5*time.Minute)
		r.atLevel(level.Max, nodes...)
		_, err := n.Ensure(ctx, service.GroupSpec{Name: "notes", Machine: "builtin:notes", Limits: service.Limits{Keys: 10}})
		r.must(err)
		fill := func(caller, keys string) {
			r.must(n.SetAccess(ctx, service.Grant{Name: caller, Certificate: caller, Rules: []service.AccessRule{{Right: service.MayWrite, Groups: "*"}}}))
			for _, key := range strings.Split(keys, "") {
				_, err := n.Propose(ctx, "notes", service.Command{Data: []byte(key), Key: service.IdempotencyKey{Name: key, Owner: service.OwnerOf(caller)}})
				r.must(err)
			}
		}
		expect := func(name, text string) {
			r.eventually(name+" says: "+text, func() bool {
				s, _ := n.GroupStatus(ctx, "notes")
				p := s.Health.Problems
				return len(p) == 1 && p[0].Name == name && strings.Contains(p[0].Text, text)
			})
		}
		fill("ann", "123456789")
		expect("keys-full", "access ann has used 100% of its share")
		r.must(n.RemoveAccess(ctx, "ann"))
		expect("near-key-limit", "90% of the limit")
		fill("bob", "1")
		expect("keys-full", "access bob has used 100% of its share")
	})
}

func TestEmptyGroupGetsTheLimitsOfItsBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		n, ctx := nodes[0], r.ctx(5*time.Minute)
		r.atLevel(level.Max, nodes...)
		for name, limits := range map[string]service.Limits{"old": {KeySeconds: 86_400, Keys: 5}, "new": {KeySeconds: 1, Keys: 9}} {
			_, err := n.Ensure(ctx, service.GroupSpec{Name: name, Machine: "builtin:notes", Limits: limits})
			r.must(err)
		}
		order := service.Command{Data: []byte("a"), Key: service.IdempotencyKey{Name: "a"}}
		_, err := n.Propose(ctx, "old", order)
		r.must(err)
		var backup bytes.Buffer
		_, err = n.Backup(ctx, "old", &backup)
		r.must(err)
		for _, seconds := range []int{86_400, 600} { // the second time, the group has data
			_, err = n.Restore(ctx, "new", bytes.NewReader(backup.Bytes()), service.RestoreOptions{FromGroup: "old"})
			r.must(err)
			time.Sleep(5 * time.Second)
			got, err := n.Propose(ctx, "new", order)
			r.must(err)
			s, err := n.GroupStatus(ctx, "new")
			r.must(err)
			if l := s.Limits; !got.Duplicate || l.KeySeconds != seconds || l.Keys != 9 {
				t.Fatalf("%+v with %+v", got, l)
			}
			r.must(n.SetLimits(ctx, "new", service.Limits{KeySeconds: 600}))
		}
	})
}
