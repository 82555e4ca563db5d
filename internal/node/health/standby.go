package health

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file judges a cluster's standby, and what a take-over has left.

const (
	standbyBehind     = "standby-behind"
	standbyIncomplete = "standby-incomplete"
	votesOnStandby    = "votes-on-standby"
	takingOver        = "taking-over"
	siteLost          = "site-lost"
	siteOut           = "site-out"
	clusterSplit      = "cluster-split"

	// StandbyLagMax is the longest lag of a standby that is no problem.
	StandbyLagMax = 10 * time.Second
)

// standbyOf returns nil in a cluster without a standby. A take-over goes on from the best replica, so that one counts.
func standbyOf(s *catalogue.State, g *catalogue.Group, leader *Report) *service.GroupStandby {
	if len(s.Standby) == 0 {
		return nil
	}
	placed, wanted := s.StandbyReplicas(g)
	out := &service.GroupStandby{Wanted: wanted, Lag: -1}
	for _, id := range placed {
		if _, member := leader.Membership.Find(id); !member {
			continue
		}
		out.Replicas++
		if lag := leader.Followers[id].CatchUp; leader.Leads() && (out.Lag < 0 || lag < out.Lag) {
			out.Lag = lag
		}
	}
	return out
}

func (e *examination) checkSites() {
	if e.group.Survivors != nil {
		var names []string
		for _, id := range e.group.Survivors {
			names = append(names, e.state.NameOf(id))
		}
		slices.Sort(names)
		p := e.add(service.Warning, takingOver, "", "a failover is recovering the group on %s, which must all run", series(names, "and"))
		mention(p, "; if one is permanently gone, see '%s'", "diarchy group recover --help")
	}
	h := e.Health.Standby
	if h == nil || !HasLeader(e.GroupStatus) {
		return
	}
	if h.Replicas < h.Wanted && e.group.HasOnlyVoters(e.state) { // its engine has declared that since the standby was set
		p := e.add(service.Warning, standbyIncomplete, "", "the group lacks learners on the standby, and its engine has none")
		mention(p, ": see '%s'", "diarchy group engine --help")
		return
	}
	const rebalance = "diarchy rebalance --dry-run"
	switch {
	case len(e.state.On(catalogue.Standby, e.group.Voters())) == 0:
	case e.group.IsTied():
		p := e.add(service.Note, votesOnStandby, "", "the group has votes on the standby, because it is pinned to its nodes")
		mention(p, "; see '%s'", "diarchy group untie --help")
	default:
		p := e.add(service.Warning, votesOnStandby, "", "the group still has votes on the standby, which the cluster moves automatically")
		mention(p, "; if that lasts, '%s' says why", rebalance)
	}
	if h.Wanted == 0 {
		p := e.add(service.Warning, standbyIncomplete, "", "the group has no learner on the standby, because no node in %s can take one: "+
			"start nodes with such a zone", zonesText(e.state.Standby))
		mention(p, ", or see '%s'", "diarchy standby --help")
	} else if lacks := e.standbyLacks(); lacks != "" {
		e.add(service.Warning, standbyIncomplete, "", "the group lacks learners on the standby, because %s: "+
			"start the standby's nodes with a binary that has it", lacks)
	} else if h.Replicas < h.Wanted {
		p := e.add(service.Warning, standbyIncomplete, "", "the group lacks learners on the standby, which the cluster adds automatically")
		mention(p, "; if that lasts, '%s' says why", rebalance)
	}
	if h.Lag > StandbyLagMax {
		e.add(service.Warning, standbyBehind, "", "the standby is behind: a failover would lose the commands of the last %s or more",
			h.Lag.Round(time.Second))
	}
}

// standbyLacks names a node and what its program lacks, if the standby cannot be completed without such nodes. Otherwise it is "".
func (e *examination) standbyLacks() string {
	have, wanted := e.state.StandbyReplicas(e.group)
	if len(have) >= wanted {
		return ""
	}
	able, lacks := len(have), ""
	for _, id := range e.state.NodesOn(catalogue.Standby) {
		switch what := e.lacks(id); {
		case slices.Contains(have, id) || !e.state.Node(id).IsFree():
		case what == "":
			able++
		case lacks == "":
			lacks = "node " + e.state.NameOf(id) + " has no " + what
		}
	}
	if able >= wanted {
		return ""
	}
	return lacks
}

// standbySummary returns nil in a cluster without a standby.
func standbySummary(s *catalogue.State, groups []service.GroupSummary) *service.StandbyHealth {
	if len(s.Standby) == 0 {
		return nil
	}
	out := &service.StandbyHealth{Zones: s.Standby}
	for i, g := range s.AllGroups() {
		h := groups[i].Health.Standby
		if len(s.StrayVoters(g)) > 0 {
			out.Moving++
		}
		if h.Replicas < h.Wanted {
			out.Incomplete++
		}
		if h.Lag > out.Lag {
			out.Lag, out.Slowest = h.Lag, g.Name
		}
	}
	return out
}

// lostProblems points to a take-over while groups do not serve, and a whole side is silent. Their own problems know only
// of a recovery by hand. In a planned switch, the silent side may be the one that the catalogue calls the standby.
func lostProblems(s *catalogue.State, sv Survey, groups []service.GroupSummary) []service.Problem {
	if len(s.Standby) == 0 {
		return nil
	}
	for _, site := range []catalogue.Site{catalogue.Active, catalogue.Standby} {
		if slices.ContainsFunc(s.NodesOn(site), func(id engine.NodeID) bool { return sv[id].Reached }) {
			continue
		}
		for i, g := range s.AllGroups() {
			voters := g.Voters()
			if site == catalogue.Standby { // the votes of tied groups are no switch
				voters = s.StrayVoters(g)
			}
			if !groups[i].Health.Serves && len(s.On(site, voters)) > 0 {
				return []service.Problem{{
					Name: siteLost, Severity: service.Critical, Command: "diarchy standby take-over --help",
					Text: "no node in " + zonesText(s.ZonesOf(site)) + " answers: start them, or repair the link. " +
						"If that site is lost, fail over to this one, and do not recover groups individually",
				}}
			}
		}
	}
	return nil
}

// zonesText names some zones, as ZonesOf returns them.
func zonesText(zones []string) string {
	if len(zones) > 0 && zones[0] == "" {
		zones[0] = service.NoZone
	}
	if len(zones) == 1 {
		return "zone " + zones[0]
	}
	return "zones " + series(zones, "and")
}

// outProblems stands for all that is wrong with the nodes that are out. It ends when they are the standby, or drained.
func outProblems(s *catalogue.State) []service.Problem {
	zones := s.ZonesOf(catalogue.Out)
	if len(zones) == 0 {
		return nil
	}
	return []service.Problem{{
		Name: siteOut, Severity: service.Warning, Command: "diarchy standby set --help",
		Text: "the nodes in " + zonesText(zones) + " are out since a failover: keep clients away from them until they are reachable, " +
			"then make them the standby; or drain them if they are permanently gone",
	}}
}

// WithRivals adds the problem of former nodes that have recovered the catalogue, which only the node that asks knows of.
func WithRivals(h service.ClusterHealth, names []string) service.ClusterHealth {
	if len(names) > 0 {
		h.Well, h.Problems = false, slices.Insert(h.Problems, 0, service.Problem{
			Name: clusterSplit, Severity: service.Critical, Command: "diarchy members",
			Text: "a failover or a recovery has made a second cluster on " + series(names, "and") + ", which this one has drained or " +
				`replaced: both may acknowledge writes, so stop the nodes of one (see 'diarchy explain split-brain')`,
		})
	}
	return h
}
