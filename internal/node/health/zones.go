package health

import (
	"cmp"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/operation"
)

// This file has the problems of a group's placement. They are about where the voters are, whether these work or not.

const (
	needsZone      = "needs-zone"
	systemTooSmall = "system-too-small"
	groupTooSmall  = "group-too-small"
	zoneUncovered  = "zone-without-catalogue"
	withoutZone    = "node-without-zone"

	rebalanceCommand = "diarchy rebalance"
)

// ofPlacement are those problems. Their texts name zones, and no group.
var ofPlacement = []string{needsZone, systemTooSmall, groupTooSmall, zoneUncovered}

func (e *examination) checkPlacement() {
	zoned, mayGrow := HasZones(e.state), e.System || e.group.Vacant > 0
	if !zoned && !mayGrow || e.group.Move != nil || !HasLeader(e.GroupStatus) || e.Health.Voters < e.Health.Wanted {
		return
	}
	if len(e.state.StrayVoters(e.group)) > 0 {
		return // the votes are about to move
	}
	var members, voters, others []engine.NodeID
	for _, m := range e.Membership.Members {
		if members = append(members, m.ID); m.Suffrage == engine.Voter {
			voters = append(voters, m.ID)
		}
	}
	if !mayGrow && Survives(len(voters), SpreadOf(e.state, voters)).Zones > 0 {
		return // the usual case, which need not look at all nodes
	}
	for i := range e.state.Nodes {
		n := &e.state.Nodes[i]
		if n.MayVote() && !slices.Contains(voters, n.ID) && !slices.Contains(e.away, n.ID) && e.lacks(n.ID) == "" {
			others = append(others, n.ID)
		}
	}
	spare := SpreadOf(e.state, others)
	votes := e.state.VotesToGain(e.group, len(voters))
	const gaveUpVotes = "the group has %d of its %d voters: it gave up votes for lack of nodes, and the cluster has more nodes now"
	switch grows := votes > 0 && votes <= len(others); {
	case grows && e.state.SystemMayGrow(e.group):
		e.addMovable(systemTooSmall, "the loss of one node can stop the catalogue: it has %d of the 3 voters that the cluster has nodes for",
			len(voters))
	case grows && e.group.GrowsOnlyByHand(e.state, len(voters)) && !e.group.IsTied():
		p := e.add(service.Warning, groupTooSmall, "", gaveUpVotes, 1, 1+e.group.Vacant)
		advise(p, "; its engine has no learners, so the cluster does not add the second voter by itself: run '%s'",
			e.command("promote", e.state.NameOf(e.state.Spare(e.group, "", others))))
	case grows:
		e.addMovable(groupTooSmall, gaveUpVotes, len(voters), len(voters)+e.group.Vacant)
	case zoned:
		e.checkZones(SpreadOf(e.state, voters), spare)
	}
	if !e.System {
		return
	}
	if zones := Uncovered(SpreadOf(e.state, members), spare); len(zones) > 0 {
		e.addMovable(zoneUncovered, "the catalogue has no replica in zone %s, so it could not be recovered there", series(zones, "or"))
	}
}

func (e *examination) checkZones(voters, spare Spread) {
	needs := Survives(e.Health.Voters, voters).Needs
	if len(needs) == 0 {
		return
	}
	const text = "the loss of zone %s stops the group"
	switch zones := series(needs, "or"); {
	case MostZones(voters, spare) > 0:
		e.addMovable(needsZone, text+", and another placement would survive the loss of any zone", zones)
	case e.Health.Voters < 3:
		e.add(service.Note, needsZone, "", text+": it takes three voters in three zones to survive the loss of any", zones)
	case voters[service.NoZone] > 0:
		e.add(service.Note, needsZone, "", text+": its voters are spread only when all of their nodes have a zone", zones)
	default:
		e.add(service.Note, needsZone, "", text+": to survive the loss of any, it needs nodes in more zones, or more nodes in the others%s",
			zones, e.state.DescribeLacks(e.group))
	}
}

// addMovable notes a problem that the moves of package plan mend, and says how they come about.
func (e *examination) addMovable(name, format string, args ...any) {
	p := e.add(service.Warning, name, "", format, args...)
	switch busy := operation.Blocker(operation.Improvement, e.group, e.GroupStatus); {
	case e.hasFixedMembers():
		p.Severity = service.Note
		e.mentionSwitch(p)
	case e.state.FeatureLevel() < level.Rebalancing:
		p.Severity = service.Note // a warning would hold up the upgrade that brings the remedy
		mention(p, "; '%s' fixes that once the cluster's upgrade is finished", rebalanceCommand)
	case e.group.IsTied():
		p.Severity = service.Note
		mention(p, "; the group is pinned to its nodes, see '%s'", "diarchy group untie --help")
	case e.Health.Working < e.Health.Voters:
		mention(p, "; '%s' fixes that once all voters work", rebalanceCommand)
	case busy != operation.None:
		mention(p, "; '%s' fixes that once the "+string(busy)+" has ended", rebalanceCommand)
	case e.state.AutoMoves:
		advise(p, "; the cluster fixes that automatically when the nodes have been up for long enough, and '%s' does it now", rebalanceCommand)
	default:
		advise(p, "; '%s' fixes that", rebalanceCommand)
		mention(p, ", and '%s' lets the cluster do so automatically", rebalanceCommand+" --auto on")
	}
}

// nodesWithoutZone is for a cluster with zones. What it says about them rests on a guess while some nodes have none.
func nodesWithoutZone(s *catalogue.State) []service.Problem {
	var names []string
	for _, n := range s.Nodes {
		if n.Zone == "" && n.Former == "" {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	text := "no zone is set on " + series(names, "and") + ", so groups with a voter there may survive less than is shown, " +
		"and are not spread over zones: set 'zone', and restart"
	return []service.Problem{{Name: withoutZone, Severity: service.Note, Text: text, Command: "diarchy members"}}
}

// zonesOf sums the nodes up by zone. A zone is needed by the groups that need it as a whole, or one of its nodes.
func zonesOf(s *catalogue.State, nodes []service.NodeHealth, groups []service.GroupSummary) (out []service.ZoneHealth) {
	zones := map[string]*service.ZoneHealth{}
	for _, n := range nodes {
		name := cmp.Or(n.Zone, service.NoZone)
		if zones[name] == nil {
			zones[name] = &service.ZoneHealth{Name: name, Site: string(s.SiteOf(n.ID)), NeededBy: []string{}}
		}
		z := zones[name]
		z.Nodes++
		if n.Reachable {
			z.Reachable++
		}
		z.NeededBy = append(z.NeededBy, n.NeededBy...)
	}
	for _, g := range groups {
		for _, name := range g.Health.NeedsZones {
			if z := zones[name]; z != nil {
				z.NeededBy = append(z.NeededBy, g.Name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		z := zones[name]
		slices.Sort(z.NeededBy)
		z.NeededBy = slices.Compact(z.NeededBy)
		out = append(out, *z)
	}
	return out
}
