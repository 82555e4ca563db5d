package health

import (
	"cmp"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file has the one rule for which losses a group survives. The status, the metrics and package plan ask it.

// A Spread counts nodes by their zone. The nodes without one count as one more zone, service.NoZone.
type Spread map[string]int

// ZoneOf returns the key of a node in a Spread.
func ZoneOf(s *catalogue.State, id engine.NodeID) string {
	if n := s.Node(id); n != nil {
		return cmp.Or(n.Zone, service.NoZone)
	}
	return service.NoZone
}

// SpreadOf counts the given nodes.
func SpreadOf(s *catalogue.State, nodes []engine.NodeID) Spread {
	spread := Spread{}
	for _, id := range nodes {
		spread[ZoneOf(s, id)]++
	}
	return spread
}

// HasZones reports whether any node names its zone. Otherwise nothing is said about zones.
func HasZones(s *catalogue.State) bool {
	return slices.ContainsFunc(s.Nodes, func(n catalogue.Node) bool { return n.Zone != "" })
}

// Survival says which losses leave a group a quorum.
type Survival struct {
	// Nodes is how many nodes it can lose, whichever they are, and Zones how many whole zones.
	Nodes, Zones int
	// Needs has the zones whose loss alone stops it, sorted.
	Needs []string
}

// Survives judges a group that has so many voters, of which those in the spread work.
func Survives(voters int, working Spread) (out Survival) {
	sizes, spare := slices.Sorted(maps.Values(working)), -quorum(voters)
	for _, n := range sizes {
		spare += n
	}
	out.Nodes = max(0, spare)
	for zone, n := range working {
		if n > out.Nodes {
			out.Needs = append(out.Needs, zone)
		}
	}
	slices.Sort(out.Needs)
	for _, n := range slices.Backward(sizes) { // the worst case is the loss of the largest zones
		if spare -= n; spare < 0 || n == 0 {
			break
		}
		out.Zones++
	}
	return out
}

// MostZones returns how many zones a group can lose at best, if its voters may move to the spare nodes.
// The best placement is the most even one, so each voter in turn goes to the emptiest zone that has a node left.
//
// A node without a zone may be in any, so a move that counts on it can do harm. It is no place for a voter here, and
// a group with a voter on one stays as it is.
func MostZones(voters, spare Spread) int {
	nodes, total := maps.Clone(voters), 0
	for _, n := range voters {
		total += n
	}
	if voters[service.NoZone] > 0 {
		return Survives(total, voters).Zones
	}
	for zone, n := range spare {
		nodes[zone] += n
	}
	delete(nodes, service.NoZone)
	best := Spread{}
	for left, round := total, 1; left > 0; round++ {
		for zone, n := range nodes { // the order decides only which of equal zones gets one more
			if n >= round && left > 0 {
				best[zone], left = round, left-1
			}
		}
	}
	return Survives(total, best).Zones
}

// systemMembersMax ends the learners that the system group gets for zones, because each node may be a zone of its own.
const systemMembersMax = 16

// Uncovered returns the zones in which the system group should get a learner: they have one of the spare
// nodes, and none of its members. The result is sorted.
func Uncovered(members, spare Spread) (zones []string) {
	room := systemMembersMax
	for _, n := range members {
		room -= n
	}
	for _, zone := range slices.Sorted(maps.Keys(spare)) {
		if members[zone] == 0 && zone != service.NoZone && len(zones) < room {
			zones = append(zones, zone)
		}
	}
	return zones
}
