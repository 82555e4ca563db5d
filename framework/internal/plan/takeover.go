package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// This file decides what a take-over does. Package failovervote has the agreement that makes it happen once.

// Sides are the two sides of a take-over, as one catalogue has them.
type Sides struct {
	// Own are the nodes that go on, and Lost is the site of the others.
	Own  []engine.NodeID
	Lost catalogue.Site
	// Voters are the nodes of the lost site that have a vote in any group. None of them may answer.
	Voters []engine.NodeID
}

// SidesOf returns the sides of a take-over by a node. That is one of the standby. But in a planned switch the catalogue
// calls a site the standby while it still has votes, so then either side may take over.
func SidesOf(s *catalogue.State, self engine.NodeID) (Sides, error) {
	site, switching := s.SiteOf(self), slices.ContainsFunc(s.AllGroups(), func(g *catalogue.Group) bool {
		return len(s.On(catalogue.Standby, s.StrayVoters(g))) > 0
	})
	sides := Sides{Own: s.NodesOn(site), Lost: catalogue.Active}
	switch {
	case len(s.Standby) == 0:
		return Sides{}, engine.ErrConflict.Because("the cluster has no standby, as far as node %s knows", s.NameOf(self))
	case site == catalogue.Active && switching:
		sides.Lost = catalogue.Standby
	case site != catalogue.Standby:
		return Sides{}, engine.ErrConflict.Because("node %s does not belong to the standby: give the command to a node that does",
			s.NameOf(self))
	}
	for _, g := range s.AllGroups() {
		sides.Voters = append(sides.Voters, s.On(sides.Lost, g.Voters())...)
	}
	sides.Voters = service.SortedIDs(sides.Voters)
	return sides, nil
}

// A Fate is what a take-over does with a group. Survivors is set for service.ToRecover.
type Fate struct {
	service.TakenGroup
	Survivors []engine.NodeID
}

// FateOf decides by the reports of the given nodes, which are those of the side that goes on.
func FateOf(s *catalogue.State, g *catalogue.Group, own []engine.NodeID, reports health.Reports) Fate {
	usable := usableReplicas(g, own, reports)
	f := Fate{TakenGroup: service.TakenGroup{Name: g.Name, Outcome: service.ToRecover, Silence: -1}}
	var newest engine.Membership
	var stored, executed engine.Position
	for _, id := range usable {
		r := reports[id]
		if r.Status.Number >= f.Number {
			f.Number, f.Time = r.Status.Number, r.Status.Time
		}
		stored, executed = max(stored, r.Status.Last), max(executed, r.Status.Applied)
		if r.Status.Lag >= 0 && (f.Silence < 0 || r.Status.LagAge < f.Silence) {
			f.Silence = r.Status.LagAge
		}
		if r.Membership.ID >= newest.ID {
			newest = r.Membership
		}
	}
	f.OrLater = stored > executed
	voters := slices.DeleteFunc(slices.Clone(usable), func(id engine.NodeID) bool {
		m, member := newest.Find(id)
		return !member || m.Suffrage != engine.Voter
	})
	isSwitching := func(id engine.NodeID) bool { return reports[id].SwitchFor > 0 || reports[id].Status.Era.ID != g.Era.ID }
	isLost := func(id engine.NodeID) bool { return !slices.Contains(own, id) }
	// The catalogue hears of a promotion only after the group.
	hasLostVoter := slices.ContainsFunc(g.Voters(), isLost) ||
		slices.ContainsFunc(newest.Members, func(m engine.Member) bool { return m.Suffrage == engine.Voter && isLost(m.ID) })
	nodes := []engine.NodeID(nil)
	switch {
	case g.Survivors != nil:
		f.Survivors, nodes = g.Survivors, g.Survivors
	case !hasLostVoter:
		f.Outcome, nodes = service.GoesOn, g.Voters() // the lost side has taken nothing from it
	case 2*len(voters) > newest.Voters():
		f.Outcome, nodes = service.GoesOn, voters
	case g.Durability == "memory":
		f.Outcome = service.LeftInMemory // a recovery stops the replicas, and with them the only logs
	case g.Switch != nil || slices.ContainsFunc(usable, isSwitching):
		f.Outcome = service.LeftSwitching // only one survivor could go on, and a person must compare them
	case len(usable) == 0:
		f.Outcome = service.LeftNoLearner
	default:
		f.Survivors = service.SortedIDs(usable[:min(len(usable), len(g.Voters()))])
		nodes = f.Survivors
	}
	for _, id := range nodes {
		f.TakenGroup.Survivors = append(f.TakenGroup.Survivors, s.NameOf(id))
	}
	slices.Sort(f.TakenGroup.Survivors)
	return f
}

// NoteRecovery takes the last command from the replicas that have executed the group's recovery. Only they know it for sure.
func (f *Fate) NoteRecovery(g *catalogue.Group, reports health.Reports) {
	var last *uint64
	for _, r := range reports {
		if n := r.Status.RecoveredAfter; n != nil && r.Incarnation == g.Incarnation && (last == nil || *n > *last) {
			last = n
		}
	}
	if last == nil {
		return
	}
	if *last != f.Number {
		f.Time = time.Time{}
	}
	f.Number, f.OrLater = *last, false
}

// usableReplicas returns the nodes whose replicas run and have been members, those with the best logs first. A learner
// that has yet to reach the entry that adds it has only an old part of the group's past.
func usableReplicas(g *catalogue.Group, own []engine.NodeID, reports health.Reports) []engine.NodeID {
	ids := slices.DeleteFunc(slices.Clone(own), func(id engine.NodeID) bool {
		r, answered := reports[id]
		_, member := r.Membership.Find(id)
		lacksLog := r.Status.Commit == 0 && r.Status.Last == 0 && !r.Unused
		return !answered || !member || r.Incarnation != g.Incarnation || r.Status.Err != "" || lacksLog
	})
	slices.SortFunc(ids, func(a, b engine.NodeID) int {
		x, y := reports[a].Status, reports[b].Status
		return cmp.Or(cmp.Compare(y.Commit, x.Commit), cmp.Compare(y.Last, x.Last), cmp.Compare(a, b))
	})
	return ids
}
