package backupjobs

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
)

func TestWrongClockTakesNoBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64 // the computer's clock, of the cluster's time
		c := noderig.New(t)
		m, err := c.Start(t.Context(), framework.NodeConfig{
			Name: "n1", Engines: map[string]engine.Driver{"raft": raftengine.Driver()},
			Now: func() time.Time { return time.Now().Add(-time.Duration(ahead.Load())) },
		}, nil)
		if err != nil {
			t.Fatal(err)
		}
		c.Form()
		eventually.True(t, "the leader takes the backups", func() bool { return takesBackups(m.Node) })
		if ahead.Store(int64(24 * time.Hour)); takesBackups(m.Node) {
			t.Error("it would delete backups by a clock that is a day ahead")
		}
	})
}
