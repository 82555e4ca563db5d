package framework_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/vsrengine"
)

// returnOfFormerMajority lets n2 and n3 come back when their groups have been recovered, and have moved to a node that
// they have never shared a group with. They reach only that node, which is not among those that they keep greeting.
func returnOfFormerMajority(t *testing.T, driver engine.Driver, size int, wereStopped bool) {
	r := &rollRig{rig: newRig(t, driver)}
	r.tune = func(c *NodeConfig) { c.Tick = time.Second }
	r.nodes = r.form(3)
	r.create(r.nodes[0], "notes", 3)
	r.lead(r.nodes[0])
	r.propose(r.nodes[0], "notes", "first")
	all, former := slices.Clone(r.nodes), []string{"n2", "n3"}
	for len(all) < size {
		n := r.start(fmt.Sprint("n", len(all)+1))
		r.must(n.Join(r.ctx(time.Minute), r.nodes[0].Cluster()))
		r.registered(n)
		all = append(all, n)
	}
	time.Sleep(15 * time.Second) // all have greeted each other
	heir := farthestFrom(r.nodes, all)
	var rest []string
	for _, n := range all {
		if n != heir && !slices.Contains(former, n.name) {
			rest = append(rest, n.name)
		}
	}
	r.stop("n1")
	if wereStopped {
		r.stop("n2")
		r.stop("n3")
	}
	r.cluster.Cut(former, rest)
	heal := r.cluster.Cut(former, []string{heir.name})
	r.recoverFirst("notes", service.SystemGroup)
	history := r.propose(r.nodes[0], "notes", "recovered").Token.History
	for _, group := range []string{"notes", service.SystemGroup} {
		r.must(r.nodes[0].Replace(r.ctx(3*time.Minute), group, "n1", heir.name, false))
	}
	r.stop("n1")
	if heal(); wereStopped {
		r.nodes[1], r.nodes[2] = r.start("n2"), r.start("n3")
	} else {
		time.Sleep(20 * time.Second) // gossip has noticed nothing, so only the heir's retries can tell them
	}
	r.expectOnly(history, r.nodes[1])
}

// farthestFrom returns the node that comes latest after any of some nodes, in the ring of ids.
func farthestFrom(some, all []*rigNode) (farthest *rigNode) {
	ring := slices.SortedFunc(slices.Values(all), func(a, b *rigNode) int { return cmp.Compare(a.id, b.id) })
	first, distance, most := slices.Index(ring, some[0]), 0, 0
	for _, n := range slices.Concat(ring[first:], ring[:first]) {
		if distance++; slices.Contains(some, n) {
			distance = 0
		} else if distance > most {
			farthest, most = n, distance
		}
	}
	return farthest
}

func TestFormerMajorityReturnsAmongStrangers_long(t *testing.T) {
	for name, wereStopped := range map[string]bool{"stopped": true, "cut off": false} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, func(t *testing.T, driver engine.Driver) { returnOfFormerMajority(t, driver, 24, wereStopped) })
		})
	}
}

func TestFormerMajorityReturnsToALargeCluster_long(t *testing.T) {
	if race.Enabled {
		t.Skip("it has too many goroutines")
	}
	synctest.Test(t, func(t *testing.T) { returnOfFormerMajority(t, vsrengine.Driver(), 100, true) })
}
