package backup

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// A lockableDir refuses deletions while it is locked.
type lockableDir struct {
	Dir
	locked atomic.Bool
}

func (d *lockableDir) Remove(ctx context.Context, name string) error {
	if d.locked.Load() {
		return os.ErrPermission
	}
	return d.Dir.Remove(ctx, name)
}

func TestFailuresOutliveTheirLeader(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { failuresOutliveTheirLeader(t, driver) }) })
	}
}

func failuresOutliveTheirLeader(t *testing.T, driver engine.Driver) {
	nodes, data, dir := noderig.New(t), newCluster("orders"), &lockableDir{Dir: Dir(t.TempDir())}
	data.groups["orders"].err = engine.ErrNoQuorum
	var leader atomic.Int64
	for i := range int64(3) {
		n := nodes.Serve(framework.NodeConfig{
			Name: fmt.Sprint("n", i), DataDir: t.TempDir() + "/data", Engines: map[string]engine.Driver{"raft": driver},
		}, server.Config{}).Node
		s := &Schedule{
			Cluster: data, Leads: func() bool { return leader.Load() == i }, Open: func() (Store, error) { return dir, nil },
			Keep: Keep{Last: 1}, Metrics: &Metrics{}, Logger: slog.New(slog.DiscardHandler),
			ReportFailures: n.ReportBackupFailures, Streaks: n,
		}
		s.Times, _ = ParseSchedule("*/2 * * * *")
		defer notify.Go(t.Context(), s.Run)()
	}
	nodes.Form()
	expect := func(leads int64, after time.Duration, want string) {
		t.Helper()
		leader.Store(leads)
		time.Sleep(after)
		h, err := nodes.Running()[1].Node.ClusterHealth(t.Context())
		got := ""
		for _, p := range h.Problems {
			if strings.HasPrefix(p.Name, "backups-") {
				got += p.Name
			}
		}
		if err != nil || got != want {
			t.Fatalf("the problems are %q, expected %q (%v)", got, want, err)
		}
	}
	expect(0, 160*time.Second, "") // one attempt has failed
	nodes.Stop(nodes.Running()[0])
	expect(1, 15*time.Second, "backups-fail")

	data.mu.Lock()
	data.groups["orders"].err = nil
	data.mu.Unlock()
	dir.locked.Store(true)
	expect(2, 15*time.Second, "backups-unpruned")
	dir.locked.Store(false)
	expect(1, 15*time.Second, "backups-unpruned")
	expect(1, time.Minute, "")
}
