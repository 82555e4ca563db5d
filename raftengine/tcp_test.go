package raftengine

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// This test uses real disks, sockets and clocks. It runs with raft-wal and with boltdb. The group
// writes, loses its leader, brings the old leader up to date by snapshot, and restarts all replicas
// at new addresses.
func TestOverTCP_extended(t *testing.T) {
	for _, store := range []string{storeWAL, storeBolt} {
		t.Run(store, func(t *testing.T) {
			c := newCluster(t, 3, t.TempDir(), testnet.OverTCP()).option(logStoreOption, store).option(trailingLogsOption, "0")
			c.option(heartbeatOption, "2s") // so that a busy computer causes no election during a write
			defer c.Close()
			c.Start()
			l := c.Leader()
			l.Write(numbered("x", 1000)...)
			l.Stop()
			now := c.Leader(c.Others(l)...)
			var at engine.Position
			for range 2 {
				last := now.Write(numbered("y", 100)...)
				for _, n := range c.Others(l) {
					n.Host.UntilThrough(last)
					at = n.Snapshot("state")
				}
			}
			l.Start()
			l.Host.UntilThrough(now.Write("back"))
			if !slices.Equal(l.Host.Installs(), []engine.Position{at}) {
				t.Errorf("installs %v, want one at %d", l.Host.Installs(), at)
			}
			c.Close()
			c.Start()
			last := c.Leader().Write("again")
			for _, n := range c.Nodes {
				n.Host.UntilThrough(last)
				if got := n.Host.Data(); !slices.Contains(got, "again") || slices.Contains(got, "x1") {
					t.Errorf("%s received %d entries", n.ID, len(got))
				}
			}
		})
	}
}
