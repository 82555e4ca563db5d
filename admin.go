package diarchy

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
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

// OnCrash is what a group does with a command on which its machine panics. See GroupSpec.OnCrash.
type OnCrash = service.OnCrash

const (
	// Halt stops the group before the command, until an operator decides. It is the default.
	Halt = service.Halt
	// Skip lets the group go on without the command. Its sender gets [ErrSkipped].
	Skip = service.Skip
)

// ErrSkipped means that the machine panicked on a command, and that the group has skipped it. The command
// had no effect. The error's message has the text of the panic, and the error also matches [ErrRefused].
var ErrSkipped = &engine.Error{Code: codeSkipped, Message: "the group has skipped the command"}

type skipped struct{ error }

func (e skipped) Unwrap() []error { return []error{e.error, ErrRefused} }

// SetOnCrash changes what the group does with a command on which its machine panics. It does not end a halt.
// The call may be repeated, also by several nodes.
func (g *Group[C, R]) SetOnCrash(ctx context.Context, do OnCrash) error {
	ctx, release := g.g.n.untilClosing(ctx)
	defer release()
	return g.g.n.Framework().SetOnCrash(ctx, g.g.name, do)
}

// SwitchOptions say what a group is to run on. What they leave out stays as it is.
type SwitchOptions = service.SwitchRequest

// SwitchReport is the answer of [Group.SwitchEngine].
type SwitchReport = service.SwitchReport

// SwitchEngine moves the group to another engine, another durability or other options of its engine, while
// it serves. An engine of your own must be in Config.Engines on every member. The cluster carries the switch
// out by itself; with o.Wait, SwitchEngine returns when it is finished. If something stands in the way, the
// error is engine.ErrConflict and nothing was changed. The call may be repeated, also by several nodes.
func (g *Group[C, R]) SwitchEngine(ctx context.Context, o SwitchOptions) (SwitchReport, error) {
	ctx, release := g.g.n.untilClosing(ctx)
	defer release()
	return g.g.n.Framework().SwitchEngine(ctx, g.g.name, o)
}
