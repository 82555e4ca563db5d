package vsrengine

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestMain(m *testing.M) { enginerig.Main(m) }

// within is the time limit of every wait.
const within = enginerig.Within

type text = enginerig.Text

var numbered = enginerig.Numbered

// cluster is a group on a network in memory, in virtual time. Each replica has a disk
// in memory that can fail and crash.
type cluster struct {
	enginerig.Cluster[*node]
	rng *rand.Rand
}

type node struct {
	enginerig.Replica[*replica]
	c  *cluster
	fs *memfs.FS
}

// bubble runs a test with a cluster of n voters in virtual time (testing/synctest).
func bubble(t *testing.T, n int, f func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, n)
		defer c.Close()
		f(t, c)
	})
}

// newCluster creates n members without starting them.
func newCluster(t *testing.T, n int) *cluster {
	return newClusterOn(t, testnet.InMemory(memnet.Quality{Delay: 200 * time.Microsecond}), n)
}

func newClusterOn(t *testing.T, network *testnet.Network, n int) *cluster {
	c := &cluster{rng: rand.New(rand.NewPCG(1, 2))}
	c.Group = enginerig.NewGroup(t, network, n)
	for range n {
		c.add(c.First)
	}
	return c
}

func (c *cluster) add(first []engine.Member) *node {
	n := c.newReplica(c.Name(), first)
	c.Nodes = append(c.Nodes, n)
	return n
}

// newReplica creates a replica, but does not add it to c.Nodes.
func (c *cluster) newReplica(id engine.NodeID, first []engine.Member) *node {
	n := &node{c: c, fs: memfs.New(), Replica: enginerig.NewReplica[*replica](&c.Group, id, first)}
	n.Config.Dir, n.Config.Logger = "replica", testLogger(c.T, id)
	n.Config.Options = map[string]string{optSegmentBytes: "1048576"}
	n.New = opener(seams{}, n.disk)
	return n
}

// disk returns the replica's disk.
func (n *node) disk() storage.FS {
	return n.fs
}

// idleDisk returns the replica's disk once the writes in progress have ended. Before that, a
// test could see a temporary file, or only one of two copies written. No virtual time passes.
func (n *node) idleDisk() *memfs.FS {
	synctest.Wait()
	return n.fs
}

// opener returns a function that starts engines of one driver. Each start calls disk.
func opener(s seams, disk func() storage.FS) func(engine.Config) (*replica, error) {
	driver := driverWith(s)
	return func(conf engine.Config) (*replica, error) {
		conf.FS = disk()
		e, err := driver.New(context.Background(), conf)
		if err != nil {
			return nil, err
		}
		return e.(*replica), nil
	}
}

// useSmallFiles applies smallFiles to all replicas.
func (c *cluster) useSmallFiles() {
	for _, n := range c.Nodes {
		smallFiles(&n.Config)
	}
}

// suspectAfter sets that option on all replicas; "" leaves the default.
func (c *cluster) suspectAfter(value string) {
	for _, n := range c.Nodes {
		if value != "" {
			n.Config.Options[optSuspect] = value
		}
	}
}

// wipe replaces the disk of a stopped replica with an empty one.
func (n *node) wipe() { n.fs = memfs.New() }

// testLogger logs only if VSRENGINE_LOG is set.
func testLogger(t *testing.T, id engine.NodeID) *slog.Logger {
	return enginerig.Logger(t, "VSRENGINE_LOG", "node", id)
}

// crash stops a replica as a power cut does. Unsynced data on its disk may be lost,
// reordered or torn.
func (n *node) crash() {
	n.c.T.Helper()
	n.Cut()
	left := n.fs.Crash(n.c.rng)
	n.Stop()
	n.fs = left
	n.Heal()
}
