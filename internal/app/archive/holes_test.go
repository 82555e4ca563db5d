package archive_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
)

func TestAStoreThatWasEmptiedIsFilledAgain_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		for _, key := range r.store.Keys("") {
			r.store.Swap(key, nil)
		}
		r.propose("b")
		r.rest()
		r.expect(latest, "a@1 b@1")
	})
}

func TestAGroupThatIsCreatedWhileTheStoreIsAwayLosesNothing_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		r.rest()
		comeBack := r.store.Leave()
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Engine: r.engine, Options: shortLogs[r.engine], Machine: "plugin:list@1", Replicas: 3})
		r.must(err)
		r.rest()
		first := r.propose("a")
		r.deploy("2")
		r.propose("b")
		r.outrunLogs()
		comeBack()
		r.rest()
		r.expect(number(first), "a@1")
		r.expect(latest, r.state("g"))
	})
}

func TestAHoleInTheCatalogueDoesNotHideAGroup_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		create := func(name string) {
			_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: name, Engine: r.engine, Machine: "plugin:list@1", Replicas: 3})
			r.must(err)
			r.rest()
		}
		pieces := func() []string {
			return slices.DeleteFunc(r.store.Keys("/groups/system_"), func(key string) bool { return !strings.Contains(key, "/log/") })
		}
		before := len(pieces())
		create("other")
		create("last") // the leader would soon miss its last piece
		r.store.Swap(pieces()[before], nil)
		r.propose("a")
		between := now()
		r.propose("b")
		r.rest()
		r.expect(number(1), "a@1")
		r.expect(between, "a@1")
		r.expect(latest, "a@1 b@1")

		for _, only := range [][]string{nil, {"other"}, {service.SystemGroup}} {
			_, err := backup.RestoreUntil(r.ctx, r.node(), backup.Moment{Archive: r.archive()}, backup.RestoreOptions{Only: only, TempDir: t.TempDir()})
			if err == nil || !strings.Contains(err.Error(), "read the list of groups") {
				t.Errorf("%v: %v", only, err)
			}
		}
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		create("g")
		r.expectRefusal(latest, "read the list of groups")
	})
}

func TestDamagedProgressIsNotTakenForNone_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		for _, n := range r.nodes {
			n.stop()
		}
		key := r.store.Keys("progress.json")[0]
		r.store.Swap(key, []byte(`{"cut sh`))
		r.expectRefusal(latest, "progress.json is damaged")
		if _, err := r.archive().Check(r.ctx, "g"); err == nil {
			t.Error("the check finds nothing")
		}
		r.expect(number(1), "a@1")
		r.store.Swap(key, nil)
		r.expect(latest, "a@1")
	})
}

func TestAGroupThatTheCatalogueLacksIsNamed_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.rest()
		early := r.store.Keys("/groups/system_")
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Engine: r.engine, Machine: "plugin:list@1", Replicas: 3})
		r.must(err)
		time.Sleep(2 * time.Minute)
		r.propose("a")
		r.rest()
		for _, n := range r.nodes {
			n.stop()
		}
		isNamed := func() bool {
			outs, err := backup.VerifyUntil(r.ctx, r.node(), backup.Moment{Archive: r.archive()}, backup.RestoreOptions{TempDir: t.TempDir()})
			r.must(err)
			return slices.ContainsFunc(outs, func(o backup.Outcome) bool {
				return o.Result == backup.Failed && strings.Contains(o.Why, "the archive of the list of groups ends")
			})
		}
		if isNamed() {
			t.Error("a group is missed although the catalogue is whole")
		}
		for _, key := range slices.Concat(r.store.Keys("/groups/system_"), r.store.Keys("progress.json")) {
			if !slices.Contains(early, key) {
				r.store.Swap(key, nil)
			}
		}
		if !isNamed() {
			t.Error("the new group is left out without a word")
		}
	})
}

// troubled fails in the middle of one object.
type troubled struct {
	archive.Store
	key string
	err error
}

func (s troubled) Open(ctx context.Context, key string) (io.ReadCloser, error) {
	r, err := s.Store.Open(ctx, key)
	if err == nil && key == s.key {
		r = io.NopCloser(io.MultiReader(io.LimitReader(r, 30), iotest.ErrReader(s.err)))
	}
	return r, err
}

func TestAStoresTroubleIsNoHole_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.deploy("2")
		r.rest()
		r.propose("b")
		r.rest()
		last := func(keys []string) string { return keys[len(keys)-1] }
		for _, key := range []string{last(r.keys("log")), last(r.keys("programs")), last(r.store.Keys("/groups/system_"))} {
			for want, trouble := range map[string]error{"run the command again": errors.New("503"), "in cold storage": archive.ErrCold} {
				a := r.archive()
				a.Store = troubled{r.store, key, trouble}
				if _, err := r.restore(a, latest, false); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "--until") {
					t.Errorf("%s: %v; expected %q", key, err, want)
				}
			}
		}
	})
}
