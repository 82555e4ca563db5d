package diarchy

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// A Member is a node that has a replica of a group.
type Member struct {
	// Name is the node's Config.Name.
	Name string
	// IsVoter is false for a learner.
	IsVoter, IsLeader bool
}

// Members returns the group's members by name, as this node's replica knows them. A node without one asks the others.
func (g *Group[C, R]) Members(ctx context.Context) ([]Member, error) {
	node := g.g.n.Framework()
	membership, leader, err := node.Membership(ctx, g.g.name)
	if err != nil {
		return nil, err
	}
	nodes, err := node.Nodes(ctx)
	var members []Member
	for _, n := range nodes {
		if m, ok := membership.Find(n.ID); ok {
			members = append(members, Member{Name: n.Name, IsVoter: m.Suffrage == engine.Voter, IsLeader: n.ID == leader})
		}
	}
	return members, err
}

// Leader returns the name of the node that leads the group, or "" if this node knows none. The answer may be out of date.
// Any node takes commands, and [Node.WhileLeader] runs work on the leader.
func (g *Group[C, R]) Leader(ctx context.Context) (string, error) {
	members, err := g.Members(ctx)
	if i := slices.IndexFunc(members, func(m Member) bool { return m.IsLeader }); i >= 0 {
		return members[i].Name, nil
	}
	return "", err
}
