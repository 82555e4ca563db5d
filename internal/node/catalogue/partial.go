package catalogue

import (
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// This file says what a group cannot do because its engine is partial. The catalogue refuses to record any of it, and
// packages plan and health neither propose nor advise it.

// Restrictions are the fields of engine.Features by which an engine declares that it is partial.
type Restrictions struct {
	FixedMembers bool `json:"fixed_members,omitempty"`
	UntrimmedLog bool `json:"untrimmed_log,omitempty"`
	NoTransfer   bool `json:"no_transfer,omitempty"`
}

// DeclaredBy returns the restrictions that a driver declares.
func DeclaredBy(d engine.Driver) Restrictions {
	return Restrictions{FixedMembers: d.Features.HasFixedMembers(), UntrimmedLog: d.Features.UntrimmedLog, NoTransfer: d.Features.NoTransfer}
}

// IsPartial reports whether there is any restriction.
func (r Restrictions) IsPartial() bool { return r != Restrictions{} }

// PartialEngines returns Compiled.Partial for a node's drivers.
func PartialEngines(drivers map[string]engine.Driver) map[string]Restrictions {
	partial := map[string]Restrictions{}
	for name, d := range drivers {
		if r := DeclaredBy(d); r.IsPartial() {
			partial[name] = r
		}
	}
	return partial
}

// RestrictionsOf returns all restrictions that any node declares for an engine. So an engine that has learned something gets to
// use it when the last node runs the new program. A node that has lost its name never returns, and does not count.
func RestrictionsOf(s *State, engineName string) (all Restrictions) {
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Compiled != nil && n.Former == "" {
			r := n.Compiled.Partial[engineName]
			all.FixedMembers = all.FixedMembers || r.FixedMembers
			all.UntrimmedLog = all.UntrimmedLog || r.UntrimmedLog
			all.NoTransfer = all.NoTransfer || r.NoTransfer
		}
	}
	return all
}

// HasOnlyVoters reports whether the group's engine has fixed members, and so no learners. During a switch, the next engine
// counts: no change begins before that has taken over.
func (g *Group) HasOnlyVoters(s *State) bool { return RestrictionsOf(s, g.nextEngine()).FixedMembers }

// ChangesByEras reports whether the group changes its members by a new era, because its engine cannot change them.
func (g *Group) ChangesByEras(s *State) bool {
	return s.FeatureLevel() >= level.MembersByEras && !g.System && g.HasOnlyVoters(s)
}

// GrowsOnlyByHand reports whether the cluster leaves it to an operator to add the group's next voter. Without learners, one
// voter becomes two before the new one has shown that it works, and the group then stops with the loss of either.
func (g *Group) GrowsOnlyByHand(s *State, voters int) bool { return voters == 1 && g.ChangesByEras(s) }

// HasFixedMembers reports whether the group cannot change its members in any way.
func (g *Group) HasFixedMembers(s *State) bool { return g.HasOnlyVoters(s) && !g.ChangesByEras(s) }

// SwitchesByMajority reports whether a switch away from the group's engine goes on without a minority.
func (g *Group) SwitchesByMajority(s *State) bool {
	return s.FeatureLevel() >= level.MembersByEras && RestrictionsOf(s, g.Engine).FixedMembers
}

func (g *Group) nextEngine() string {
	if g.Switch != nil {
		return g.Switch.Settings.Engine
	}
	return g.Engine
}

// CheckMembersCanChange returns ErrUnsupported if the group has fixed members. The text is a result in old logs, and must stay.
func (g *Group) CheckMembersCanChange(s *State) error {
	if !g.HasFixedMembers(s) {
		return nil
	}
	way := fmt.Sprintf("switch it to another engine first, which needs all its members (see 'diarchy group engine --help'); "+
		"if one is permanently gone, stop the group's writers, save it with 'diarchy group snapshot save %s FILE', and restore that into a new group", g.Name)
	if g.System {
		way = "to run it on other nodes, restore a backup of the cluster into a new one (see 'diarchy backup --help')"
	}
	return engine.ErrUnsupported.Because("engine %q cannot change the members of group %q: %s", g.nextEngine(), g.Name, way)
}

// CheckHasLearners returns ErrUnsupported if the group has only voters.
func (g *Group) CheckHasLearners(s *State) error {
	if !g.HasOnlyVoters(s) {
		return nil
	}
	return engine.ErrUnsupported.Because("engine %q of group %q has no learners: 'diarchy group promote %[2]s NODE' adds a node as a voter, "+
		"and 'diarchy group remove %[2]s NODE' removes one", g.nextEngine(), g.Name)
}

// checkNoFixedMembers returns the refusal of the first group that has fixed members.
func checkNoFixedMembers(s *State, groups []*Group) error {
	for _, g := range groups {
		if err := g.CheckMembersCanChange(s); err != nil {
			return err
		}
	}
	return nil
}

// CheckStandbyIsPossible returns ErrUnsupported if a standby could not get learners of every group.
func CheckStandbyIsPossible(s *State) error {
	if err := checkNoFixedMembers(s, s.AllGroups()); err != nil {
		return engine.ErrUnsupported.Because("nothing was changed, because a standby needs a learner of every group, and %s", err)
	}
	for _, g := range s.AllGroups() {
		if g.HasOnlyVoters(s) {
			return engine.ErrUnsupported.Because("nothing was changed, because a standby needs a learner of every group, and engine %q of group %q has no learners: "+
				"see 'diarchy group engine --help'", g.nextEngine(), g.Name)
		}
	}
	return nil
}

// CheckSettled returns ErrUnsupported if an engine has fixed members, and a group on it would need a learner, or a change of
// members that it cannot make. The group is nil if it is new.
func CheckSettled(s *State, engineName string, g *Group) error {
	if !RestrictionsOf(s, engineName).FixedMembers {
		return nil
	}
	refuse := func(format string, args ...any) error {
		return engine.ErrUnsupported.Because("engine %q cannot change a group's members, and %s", engineName, fmt.Sprintf(format, args...))
	}
	switch {
	case len(s.Standby) > 0:
		return refuse("the cluster's standby needs a learner of every group: choose another engine")
	case g == nil:
		return nil
	case len(g.Learners) > 0:
		return refuse("the replica on %s is a learner: promote or remove it first", s.NameOf(g.Learners[0]))
	case s.FeatureLevel() >= level.MembersByEras:
		return nil
	}
	for _, id := range g.Placed {
		if n := s.Node(id); n != nil && !n.IsFree() {
			return refuse("the replica on %s has to leave its node: move it first", n.Name)
		}
	}
	return nil
}
