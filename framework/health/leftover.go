package health

import (
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
)

// IsReplaced reports whether a group has no use for the files of a replica that was removed from it in the given
// incarnation: it has its full number of voters without that node, and all of them have the state on their disks.
//
// A voter that has the members from after the removal has the log up to there, and so all that the replica has
// seen committed. A recovery may have given up commands that only the replica has.
func IsReplaced(node engine.NodeID, incarnation uint32, g *catalogue.Group, reports Reports) bool {
	members, settled := reports.Settled()
	_, isMember := members.Find(node)
	switch {
	case !settled, isMember, slices.Contains(g.Placed, node), g.Move != nil, members.Voters() < g.Replicas:
		return false
	case g.Incarnation != incarnation, g.Durability == "memory", g.Switch != nil:
		return false
	case g.System: // its record keeps a founder that has lost its catalogue from founding the group again
		return false
	}
	leader := reports.Best()
	return !slices.ContainsFunc(members.Members, func(m engine.Member) bool {
		r := reports[m.ID]
		c, _ := Replica(&r.Status, &leader)
		hasAll := c.Works() && r.Incarnation == incarnation && r.Membership.ID == members.ID && r.Status.Era.ID == g.Era.ID
		return m.Suffrage == engine.Voter && !hasAll
	})
}
