package archive_test

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
)

// anHour is one at the tests' pace.
const anHour = 450 * time.Second

func (r *rig) expectFault(want string) {
	r.t.Helper()
	got, metric := r.has("archive-faulty"), r.metric("diarchy_archive_faulty")
	if !strings.Contains(got, want) || (want == "") != (got == "") || (want == "") != (metric == 0) {
		r.t.Fatalf("the problem is %q, and the metric %v; expected %q", got, metric, want)
	}
}

func TestStatusSaysThatObjectsHaveVanished_long(t *testing.T) {
	pace := testPace
	pace.Every /= 4 // an hour is long even in a bubble
	for _, folder := range []string{"log", "states", "programs"} {
		onEachEngine(t, pace, func(t *testing.T, r *rig) {
			r.deploy("2")
			_, err := r.leader().Node.TakeSnapshot(r.ctx, "g")
			r.must(err)
			r.rest()
			for range 3 {
				r.propose("a")
				time.Sleep(time.Second)
			}
			r.expectFault("")
			keys := r.keys(folder)
			if folder == "log" {
				keys = keys[len(keys)-2 : len(keys)-1]
			}
			for _, key := range keys {
				r.store.Swap(key, nil)
			}
			time.Sleep(anHour / 4)
			r.expectFault("have vanished")
			r.expect(latest, "a@2 a@2 a@2")
			time.Sleep(anHour / 4)
			r.expectFault("")
		})
	}
}

func TestStatusSaysThatStatesFail_extended(t *testing.T) {
	onEachEngine(t, manyStates(), func(t *testing.T, r *rig) {
		allow := r.store.Refuse("/states/")
		r.propose("a")
		r.rest()
		r.expectFault("")
		time.Sleep(time.Minute)
		r.expectFault("refuses this object")
		allow()
		time.Sleep(80 * time.Second)
		r.expectFault("")
	})
}

func TestStatusSaysWhatALockedBucketLoses_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		allow := r.store.Refuse("progress.json")
		r.propose("a")
		r.rest()
		h, err := r.node().ClusterHealth(r.ctx)
		if err != nil || len(h.Problems) != 1 || !strings.Contains(h.Problems[0].Text, "at which a group was idle") {
			t.Errorf("%+v, %v", h.Problems, err)
		}
		r.expect(latest, "a@1")
		allow()
		r.rest()
		r.expectProblem("")
	})
}

func TestAVerificationLoadsWhatItHasPlayed_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		for _, want := range []string{backup.Verified, backup.Failed} {
			r.cannotLoad.Store(want == backup.Failed)
			m, o := backup.Moment{Archive: r.archive(), Until: number(1)}, backup.RestoreOptions{Only: []string{"g"}, TempDir: t.TempDir()}
			if out, err := backup.VerifyUntil(r.ctx, r.node(), m, o); err != nil || out[0].Result != want {
				t.Errorf("%+v, %v; expected %s", out, err, want)
			}
		}
	})
}

// The followers get the new place first, and hear how far the leader has come in the old one.
func TestNothingVanishesWhenTheNodesMoveToAnotherPlace_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.store = memstore.New()
		leader := r.leader()
		var follower *node
		for _, n := range r.nodes {
			if n != leader {
				n.stop()
				r.write(n, r.store)
				follower = n
			}
		}
		r.propose("a")
		r.rest()
		r.must(r.node().Transfer(r.ctx, "g", follower.Info.Name))
		r.rest()
		r.expectFault("")
	})
}

func TestBackupsAreDeletedFromAPlaceThatHasNoLine(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.store = memstore.New()
		for _, n := range r.nodes {
			n.stop()
			n.cutOff.Store(true)
			r.write(n, r.store)
		}
		r.propose("a")
		r.rest()
		r.must(r.archive().MayDelete(r.ctx, r.node()))
	})
}
