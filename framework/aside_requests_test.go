package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// withOneAside returns a cluster in which n1 leads and n3 stands aside.
func withOneAside(t *testing.T, engineName string, machine func() fsm.Machine) *tightCluster {
	c := newTightCluster(t, engineName, 3, machine)
	c.lead(0)
	c.short[2].Store(true)
	c.awaitAside(2)
	return c
}

func TestOperationsBesideAReplicaThatStandsAside_extended(t *testing.T) {
	for name, operate := range map[string]func(context.Context, *tightCluster){
		"upgrade": func(ctx context.Context, c *tightCluster) {
			rep, err := c.nodes[0].Upgrade(ctx, "kv", "kv@2", service.UpgradeOptions{})
			if c.must(err); !slices.Equal(rep.Untried, []engine.NodeID{c.nodes[2].ID()}) {
				c.t.Errorf("untried: %v", rep.Untried)
			}
		},
		"restore": func(ctx context.Context, c *tightCluster) {
			var backup bytes.Buffer
			_, err := c.nodes[2].Backup(ctx, "kv", &backup)
			c.must(err)
			_, err = c.nodes[2].Restore(ctx, "kv", &backup, service.RestoreOptions{})
			c.must(err)
		},
		"rebuild": func(ctx context.Context, c *tightCluster) { c.must(c.nodes[0].Rebuild(ctx, "kv", "n3")) },
	} {
		t.Run(name, func(t *testing.T) {
			onEngines(t, func(t *testing.T, engineName string) {
				c := withOneAside(t, engineName, newKV)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				operate(ctx, c)
				_, err := c.grow(2)
				c.must(err)
				c.short[2].Store(false)
				c.awaitWell()
			})
		})
	}
}

func TestRequestsForTheStateOfAReplicaThatStandsAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := withOneAside(t, "raft", newKV).nodes[2]
		_, sum := n.Checksum(t.Context(), "kv")
		_, snapshot := n.TakeSnapshot(t.Context(), "kv")
		_, backup := n.BackupHere(t.Context(), "kv", io.Discard)
		for _, err := range []error{sum, snapshot, backup} {
			if !errors.Is(err, engine.ErrMachineDown) {
				t.Errorf("got %#v, want ErrMachineDown", err)
			}
		}
	})
}

// neverLoaded restores a snapshot until it is closed.
type neverLoaded struct{ *kv.Machine }

func (neverLoaded) Restore(ctx context.Context, _ fsm.SnapshotInfo, _ io.Reader) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestWaitsPassByAReplicaThatIsComingBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneAside(t, "raft", func() fsm.Machine { return neverLoaded{kv.New()} })
		_, err := c.grow(3)
		c.must(err)
		c.short[2].Store(false)
		eventually.True(t, "the machine loads", func() bool { return c.status(2).Machine.State == "starting" })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		want := c.status(0).Number
		if page, err := c.nodes[2].NextEvents(ctx, "kv", service.EventQuery{}); err != nil || page.Position.Number != want {
			t.Errorf("the present position of events: %+v, %v; want command %d", page.Position, err, want)
		}
		if got, err := c.nodes[2].WaitAfter(ctx, "kv", service.Token{Number: want - 1}); err != nil || got.Number != want {
			t.Errorf("a wait: %d, %v; want %d", got.Number, err, want)
		}
	})
}
