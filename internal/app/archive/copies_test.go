package archive_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// withCopy returns the cluster and a copy of it. Both run, and have each written a line of "g".
func (r *rig) withCopy() (real, staging *rig) {
	r.propose("a")
	r.rest()
	start := r.image()
	real, staging = start(r.store), start(r.store)
	staging.propose("test")
	real.rest()
	real.propose("b")
	real.rest()
	return real, staging
}

func TestAChoiceOutlivesTheLineThatItLeft_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		real, staging := r.withCopy()
		real.choose()
		real.must(real.archive().Prune(real.ctx, time.Now(), real.node().Groups))
		if s := real.spans(); len(s) != 1 {
			t.Fatalf("the line that was left is still there: %+v", s)
		}
		staging.propose("again")
		real.rest()
		real.rest()
		real.expectForked(false)
		staging.expectForked(true)
		real.expect(latest, "a@1 b@1")
	})
}

// A directory gets the scheduled backups, and its folders are those of the rig's store.
type scheduledPlace struct {
	backup.Dir
	archive archive.Store
}

func (p scheduledPlace) Folder(ctx context.Context, folder, after string) (objects []archive.Object, _ error) {
	for o, err := range p.archive.List(ctx, folder, after) {
		if err != nil {
			return nil, err
		}
		objects = append(objects, o)
	}
	return objects, nil
}

// backUpAtOnce lets the schedules of some clusters come to one and the same time, and returns the number of files.
func backUpAtOnce(t *testing.T, clusters ...*rig) int {
	dir := backup.Dir(t.TempDir())
	due := time.Now().Add(2 * time.Minute).UTC().Truncate(time.Minute)
	times, err := backup.ParseSchedule(due.Format("4 15 * * *"))
	clusters[0].must(err)
	for _, r := range clusters {
		s := &backup.Schedule{
			Cluster: r.node(), Leads: func() bool { return true }, Times: times, Continuous: r.node().Cluster,
			Open:    func() (backup.Store, error) { return scheduledPlace{dir, r.store}, nil },
			Metrics: &backup.Metrics{}, Logger: slog.New(slog.DiscardHandler),
		}
		defer notify.Go(r.ctx, s.Run)()
	}
	time.Sleep(time.Until(due) + 30*time.Second)
	files, err := dir.List(t.Context())
	clusters[0].must(err)
	return len(files)
}

func TestACopyDoesNotDisplaceScheduledBackups_long(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		real, staging := r.withCopy()
		if n := backUpAtOnce(t, real, staging); n != 2 {
			t.Errorf("two clusters have left %d backups", n)
		}
		real.choose()
		if chosen, left := backUpAtOnce(t, real), backUpAtOnce(t, staging); chosen != 1 || left != 0 {
			t.Errorf("the chosen cluster has taken %d backups, and the other %d", chosen, left)
		}
	})
}

func TestTheGroupsOfACopyStayApart_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		real, staging := r.withCopy()
		real.must(staging.node().DestroyGroup(staging.ctx, "g", "g"))
		_, err := staging.node().CreateGroup(staging.ctx, service.GroupSpec{Name: "g", Machine: "plugin:list@1", Replicas: 3})
		real.must(err)
		time.Sleep(2 * time.Minute) // long after the last entry of the real catalogue
		staging.propose("another")
		real.rest()
		real.choose()

		all, err := backup.VerifyUntil(real.ctx, real.node(), backup.Moment{Archive: real.archive()}, backup.RestoreOptions{TempDir: t.TempDir()})
		if err != nil || len(all) != 2 || all[0].Result != backup.Verified || all[1].Result != backup.Verified {
			t.Errorf("%+v, %v", all, err)
		}
		real.expectIn(staging.line(), latest, "another@1")
	})
}

func TestTheLineOfAFormerGroupIsNotIgnored(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		a := r.archive()
		a.Wanted = []string{r.line()}
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Machine: "plugin:list@1", Replicas: 3})
		r.must(err)
		r.rest()
		if out, err := r.restore(a, latest, false); err == nil || !strings.Contains(err.Error(), "another group") {
			t.Errorf("%+v, %v", out, err)
		}
	})
}
