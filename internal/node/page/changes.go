package page

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// change is one leader change, merged from the reports of several replicas.
type change struct {
	service.Leadership
	reports map[engine.NodeID]service.Leadership
}

const changesMax = 12

// mergeChanges merges the leader changes that the replicas report into the list of known
// changes. The list has one change for each term. Known changes stay in the list even if no
// replica reports them any more, because a node loses its reports when it restarts.
func mergeChanges(known []change, replicas []service.ReplicaStatus) (out []change) {
	byTerm := map[engine.Term]map[engine.NodeID]service.Leadership{}
	for _, c := range known {
		byTerm[c.Term] = c.reports
	}
	for i := range replicas {
		node := replicas[i].Node
		for _, l := range replicas[i].Leaderships {
			if byTerm[l.Term] == nil {
				byTerm[l.Term] = map[engine.NodeID]service.Leadership{}
			}
			if _, has := byTerm[l.Term][node]; !has { // after a restart, it reports the same term as its first
				byTerm[l.Term][node] = l
			}
		}
	}
	terms := slices.Sorted(maps.Keys(byTerm))
	for _, term := range terms[max(0, len(terms)-changesMax):] {
		out = append(out, changeOf(byTerm[term]))
	}
	return out
}

// changeOf believes the new leader first, and then whoever learned of the change earliest.
func changeOf(reports map[engine.NodeID]service.Leadership) change {
	all := slices.SortedFunc(maps.Values(reports), func(a, b service.Leadership) int { return a.At.Compare(b.At) })
	c := change{all[0], reports}
	if own, ok := reports[c.Leader]; ok {
		c.Leadership = own
	}
	for _, l := range all {
		c.Before, c.Handed, c.Why = cmp.Or(c.Before, l.Before), c.Handed || l.Handed, cmp.Or(c.Why, l.Why)
	}
	c.Gap = c.pause()
	return c
}

// electionMax is the longest time between a leader's stepping down and its successor, if a quorum is connected.
const electionMax = time.Second

// pause returns for how long the group took no commands, or 0 if no replica has measured that. A replica's gap
// includes the time for which it was cut off itself, so it is only an upper bound.
func (c *change) pause() (least time.Duration) {
	old := c.reports[c.Before]
	if old.Why != "" && old.Gap > 0 {
		return old.Gap
	}
	// If the group had no quorum, only its leader knows since when: the followers were lost at different times.
	if vacant := old.Gap - max(0, old.At.Sub(c.At)); vacant > electionMax {
		return vacant
	}
	own := c.reports[c.Leader].Gap
	if c.Handed || c.Before == c.Leader && own == 0 {
		return own
	}
	for node, l := range c.reports {
		if node != c.Before && l.Gap > 0 && (least == 0 || l.Gap < least) { // a leader notices late that it has failed
			least = l.Gap
		}
	}
	return cmp.Or(least, own)
}

// isSeamless reports whether the leader has begun a term without ever ceasing to lead, as on vsr when the voters change.
func (c *change) isSeamless() bool { return c.Before == c.Leader && c.Gap == 0 }
