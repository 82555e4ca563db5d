package lineage

import (
	"maps"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

const (
	// silentTicks is how long a node counts as running after its last stamp. A running one shows one every idleTicks.
	silentTicks = 2 * idleTicks
	// greetingTicks is how long a node that starts may need to hear from those that run.
	greetingTicks = 3
)

// contacts knows which nodes run and agree with this one. It keeps a directory that an operator has accepted for a cloned
// cluster from displacing a node of the real one. The keeper's mutex "mu" guards it.
type contacts struct {
	tick   time.Duration
	opened time.Time
	// witnesses is the last result of Config.Witnesses.
	witnesses []engine.NodeID
	// passed has the time of each node's last stamp that has passed.
	passed map[engine.NodeID]time.Time
	// contested has the time at which an accepted directory last had to wait for the node that it would replace.
	contested map[engine.NodeID]time.Time
}

func newContacts(tick time.Duration) contacts {
	return contacts{tick: tick, opened: time.Now(), passed: map[engine.NodeID]time.Time{}, contested: map[engine.NodeID]time.Time{}}
}

func (c *contacts) isRecent(t time.Time) bool { return time.Since(t) < silentTicks*c.tick }

// mayRun reports whether the directory that this node knows under an id may still be running.
func (c *contacts) mayRun(node engine.NodeID) bool {
	return c.isRecent(c.passed[node]) || time.Since(c.opened) < greetingTicks*c.tick
}

// outvote reports whether this node and those that agree with it are a majority against a witness.
func (c *contacts) outvote(witness engine.NodeID) bool {
	agree, all := 1, 2
	for _, node := range c.witnesses {
		if node == witness {
			continue
		}
		if all++; c.isRecent(c.passed[node]) {
			agree++
		}
	}
	return 2*agree > all
}

// sweep forgets what no longer counts.
func (c *contacts) sweep() {
	isOld := func(_ engine.NodeID, t time.Time) bool { return !c.isRecent(t) }
	maps.DeleteFunc(c.passed, isOld)
	maps.DeleteFunc(c.contested, isOld)
}
