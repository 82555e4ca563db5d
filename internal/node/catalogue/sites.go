package catalogue

import (
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file says which zones vote, which are the standby, and which a take-over has left behind. It only records that.
// Package plan chooses the moves that follow, so a planned switch is nothing but another list of standby zones.

// A Site is the part that a node's zone plays.
type Site string

// The sites.
const (
	Active  Site = ""        // it has the votes
	Standby Site = "standby" // it has learners of every group
	Out     Site = "out"     // a take-over has left it behind: it gets no replica, and acknowledges nothing
)

// SiteOf returns the site of a node. One that is not registered counts as active.
func (s *State) SiteOf(id engine.NodeID) Site {
	if n := s.Node(id); n != nil {
		return n.Site
	}
	return Active
}

// On returns those of the given nodes that are on a site.
func (s *State) On(site Site, ids []engine.NodeID) []engine.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id engine.NodeID) bool { return s.SiteOf(id) != site })
}

// NodesOn returns the nodes of a site, except those that have been replaced.
func (s *State) NodesOn(site Site) (ids []engine.NodeID) {
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Site == site && n.Former == "" {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// ZonesOf returns the zones of a site's nodes, sorted. The nodes without one have the zone "".
func (s *State) ZonesOf(site Site) (zones []string) {
	for _, id := range s.NodesOn(site) {
		zones = append(zones, s.Node(id).Zone)
	}
	return sortedZones(zones)
}

func sortedZones(zones []string) []string { return slices.Compact(slices.Sorted(slices.Values(zones))) }

// MayVote reports whether a node may get new votes.
func (n *Node) MayVote() bool { return n.IsFree() && n.Site == Active }

// CheckVotes returns an error if one of the nodes is no place for a vote because of its site.
func (s *State) CheckVotes(ids ...engine.NodeID) error {
	for _, id := range ids {
		switch s.SiteOf(id) {
		case Standby:
			return engine.ErrConflict.Because("node %q belongs to the standby, which gets no votes: "+
				"choose another, or see 'diarchy standby switch --help'", s.NameOf(id))
		case Out:
			return isOut(s.Node(id))
		}
	}
	return nil
}

func isOut(n *Node) error {
	return engine.ErrConflict.Because("node %q is out since a take-over, and gets no replicas: "+
		"choose another, or see 'diarchy standby set --help'", n.Name)
}

// StrayVoters returns a group's voters that have to give their votes to the active site. A tie keeps those of the standby.
func (s *State) StrayVoters(g *Group) []engine.NodeID {
	return slices.DeleteFunc(g.Voters(), func(id engine.NodeID) bool {
		site := s.SiteOf(id)
		return site == Active || site == Standby && g.IsTied()
	})
}

// IsStandbyLearner reports whether a node's replica of a group is one of the standby's learners.
func (s *State) IsStandbyLearner(g *Group, id engine.NodeID) bool {
	return s.SiteOf(id) == Standby && slices.Contains(g.Learners, id)
}

// StandbyReplicas returns a group's replicas on the standby, and how many it should have there: as many as it has
// voters, as far as the nodes allow.
func (s *State) StandbyReplicas(g *Group) (have []engine.NodeID, wanted int) {
	if len(s.Standby) == 0 {
		return nil, 0
	}
	have = s.On(Standby, g.Placed)
	places := len(have)
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Site == Standby && n.IsFree() && !slices.Contains(have, n.ID) {
			places++
		}
	}
	return have, min(places, len(g.Voters()))
}

func (s *State) siteOfZone(zone string) Site {
	switch {
	case slices.Contains(s.Standby, zone):
		return Standby
	case slices.Contains(s.Out, zone):
		return Out
	}
	return Active
}

func (s *State) setSites(standby, out []string) {
	s.Standby, s.Out = standby, out
	for i := range s.Nodes {
		s.Nodes[i].Site = s.siteOfZone(s.Nodes[i].Zone)
	}
}

func (s *State) applySites(c Command) error {
	switch c.Op {
	case OpStandby:
		return s.setStandby(sortedZones(c.Zones), c.Nodes, c.Tie == Tied)
	case OpTakeOver:
		return s.takeOver(c)
	}
	if err := s.CheckZones(c.Zones); err != nil {
		return err
	}
	s.LeaderZones = c.Zones
	return nil
}

// CheckZones returns an error unless each zone has a node, and is named once.
func (s *State) CheckZones(zones []string) error {
	for i, zone := range zones {
		if zone == "" || !slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Zone == zone }) {
			return engine.ErrInvalid.Because("no node is in zone %q", zone)
		}
		if slices.Contains(zones[:i], zone) {
			return engine.ErrInvalid.Because("zone %q is named twice", zone)
		}
	}
	return nil
}

func (s *State) setStandby(zones []string, up []engine.NodeID, keepTied bool) error {
	if len(zones) > 0 && !slices.Equal(zones, s.Standby) {
		if err := s.checkStandby(zones, up, keepTied); err != nil {
			return err
		}
	}
	// No command can name the nodes without a zone, so they are out only until now.
	s.setSites(zones, slices.DeleteFunc(slices.Clone(s.Out), func(zone string) bool { return zone == "" || slices.Contains(zones, zone) }))
	return nil
}

// checkStandby returns an error unless the nodes that are up can take all votes that some zones would have to give up.
func (s *State) checkStandby(zones []string, up []engine.NodeID, keepTied bool) error {
	if err := s.CheckZones(zones); err != nil {
		return err
	}
	if err := CheckStandbyIsPossible(s); err != nil {
		return err
	}
	var places []engine.NodeID
	for _, n := range s.Nodes {
		switch {
		case n.Zone == "" && n.Former == "":
			return engine.ErrInvalid.Because("node %q has no zone, so nobody knows on which side it is: set 'zone', and restart it", n.Name)
		case n.IsFree() && slices.Contains(up, n.ID) && !slices.Contains(zones, n.Zone):
			places = append(places, n.ID)
		}
	}
	if len(places) == 0 {
		return engine.ErrInvalid.Because("no node that is up would be left for the votes")
	}
	losesVote := func(id engine.NodeID) bool {
		n := s.Node(id)
		return n != nil && n.Site == Active && slices.Contains(zones, n.Zone)
	}
	var tied []string
	for _, g := range s.AllGroups() {
		switch voters := g.Voters(); {
		case g.Survivors != nil && slices.ContainsFunc(g.Survivors, losesVote):
			return engine.ErrChangeInProgress.Because("group %q is being taken over there: see 'diarchy status'", g.Name)
		case !slices.ContainsFunc(voters, losesVote):
		case g.IsTied():
			tied = append(tied, g.Name)
		case len(voters) > len(places):
			return engine.ErrConflict.Because("group %q has %d voters, and only %d nodes that are up could vote: "+
				"start more in the other zones, or give it fewer voters with 'diarchy group demote', and untie it", g.Name, len(voters), len(places))
		default:
			if err := s.checkAbleToVote(g, places); err != nil {
				return err
			}
		}
	}
	if len(tied) > 0 && !keepTied {
		return engine.ErrConflict.Because("nothing was changed, because these groups are tied to nodes that would be the standby: %s; "+
			"'diarchy group untie' lets their votes move, and --keep-tied leaves them there", strings.Join(tied, ", "))
	}
	return nil
}

// A Recovery names the replicas from which a take-over recovers a group in an incarnation.
type Recovery struct {
	ID          engine.UUID     `json:"id"`
	Incarnation uint32          `json:"incarnation,omitempty"`
	Survivors   []engine.NodeID `json:"survivors"`
}

// takeOver ends the standby, so of several commands only the first counts.
func (s *State) takeOver(c Command) error {
	switch {
	case len(s.Standby) == 0:
		return nil
	case !slices.Equal(c.Zones, s.Standby):
		return engine.ErrChangeInProgress.Because("the standby has changed meanwhile")
	}
	lost := s.ZonesOf(Active)
	if c.Cancel {
		lost = s.Standby
	}
	s.setSites(nil, sortedZones(slices.Concat(s.Out, lost)))
	for _, r := range c.Recoveries {
		if g := s.group(r.ID); g != nil && !g.System && g.Incarnation == r.Incarnation && len(r.Survivors) > 0 {
			g.Survivors = service.SortedIDs(r.Survivors)
		}
	}
	return nil
}

// leaderOrder returns the zones in which a group's leader should be, the best first.
func (s *State) leaderOrder(g *Group) []string {
	switch {
	case g.LeaderNode != "":
		return nil
	case g.LeaderZone != "":
		return strings.Split(g.LeaderZone, ",")
	}
	return s.LeaderZones
}

// LeaderRank says how well a node suits as a group's leader: 0 is best. Without an operator's choice, that is every
// node of the active site.
func (s *State) LeaderRank(g *Group, id engine.NodeID) int {
	n, order := s.Node(id), s.leaderOrder(g)
	switch {
	case n != nil && (n.Site == Out || n.Site == Standby && !g.IsTied()):
		return len(order) + 2
	case g.LeaderNode != "" && g.LeaderNode != id:
		return 1
	case n != nil && slices.Contains(order, n.Zone):
		return slices.Index(order, n.Zone)
	}
	return len(order)
}

// IsLastResort reports whether a node should lead a group only while no other can: it is on another site, or outside an
// order of several zones.
func (s *State) IsLastResort(g *Group, id engine.NodeID) bool {
	zones, rank := len(s.leaderOrder(g)), s.LeaderRank(g, id)
	return rank > zones+1 || zones > 1 && rank == zones
}
