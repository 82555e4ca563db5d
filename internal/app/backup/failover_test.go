package backup

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A site is one side of a cluster with a standby.
type site struct {
	*cluster
	standbyAnswers bool
}

func (s site) GroupStatus(ctx context.Context, name string) (service.GroupStatus, error) {
	status, err := s.cluster.GroupStatus(ctx, name)
	status.Health.Standby = new(service.GroupStandby)
	return status, err
}

func (s site) health(context.Context) (service.ClusterHealth, error) {
	h := service.ClusterHealth{Standby: &service.StandbyHealth{Zones: []string{"west"}}, Nodes: make([]service.NodeHealth, 1)}
	h.Nodes[0].Zone, h.Nodes[0].Reachable = "west", s.standbyAnswers
	return h, nil
}

// start takes daily backups at an hour, and keeps the last one.
func (s site) start(t *testing.T, dir Dir, hour string) (stop func()) {
	times, err := ParseSchedule("0 " + hour + " * * *")
	if err != nil {
		t.Fatal(err)
	}
	schedule := &Schedule{
		Cluster: s, Health: s.health, Leads: func() bool { return true }, Open: func() (Store, error) { return dir, nil },
		Times: times, Keep: Keep{Last: 1}, Metrics: &Metrics{}, Logger: slog.New(slog.DiscardHandler),
	}
	return notify.Go(t.Context(), schedule.Run)
}

// The old site's backups are those of 4 o'clock, and the recovered site's those of 3 o'clock.
func TestOldSiteTakesNoScheduledBackup(t *testing.T) {
	const recovery = 1 << 16
	for name, c := range map[string]struct {
		before, after  uint32
		standbyAnswers bool
		want           string
	}{
		"a failover":        {0, recovery, false, "20000102T030000Z.backup"},
		"a second failover": {recovery, 2 * recovery, false, "20000102T030000Z.backup"},
		"a drill's failover with other survivors": {recovery, recovery + 7, false, "20000102T040000Z.backup"},
		"a drill on clones":                       {0, recovery, true, "20000102T040000Z.backup"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := Dir(t.TempDir())
				old, recovered := site{newCluster("orders"), c.standbyAnswers}, site{cluster: newCluster("orders")}
				old.groups["system"].Incarnation, recovered.groups["system"].Incarnation = c.before, c.after
				defer old.start(t, dir, "4")()
				time.Sleep(5 * time.Hour)
				if got := names(t, dir); got != "20000101T040000Z.backup" {
					t.Fatalf("with only the standby lost: got %q", got)
				}
				defer recovered.start(t, dir, "3")()
				time.Sleep(24 * time.Hour)
				if got := names(t, dir); got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
			})
		})
	}
}

func TestFailoverIsRecordedBeforeTheFirstBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := Dir(t.TempDir())
		old, recovered := site{cluster: newCluster("orders")}, site{cluster: newCluster("orders")}
		recovered.groups["system"].Incarnation = 1 << 16
		defer old.start(t, dir, "2")()
		defer recovered.start(t, dir, "3")()
		time.Sleep(2*time.Hour + 30*time.Minute)
		if got := names(t, dir); got != "" {
			t.Errorf("the old site has stored %q", got)
		}
	})
}
