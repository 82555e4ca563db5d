package client

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// UpgradeOptions are all options of a change of a group's machine.
type UpgradeOptions struct {
	// DropFields are those of [Group.UpgradeDropping], and DryRun makes it [Group.TryUpgrade].
	DropFields []string
	DryRun     bool
	// Replay is the last resort if the group's machine cannot write its state: the new version starts from the last
	// snapshot, and executes the log since. It is refused if an answer differs from the one that a client got, unless
	// that command's number is at least AcceptFrom. The refusal names the earliest, and so does a dry run.
	Replay     bool
	AcceptFrom uint64
}

// UpgradeWith is [Group.Upgrade] with options.
func (g *Group) UpgradeWith(ctx context.Context, machine string, o UpgradeOptions) (*pb.UpgradeResponse, error) {
	call := pb.DiarchyClient.Upgrade
	if o.DryRun {
		call = pb.DiarchyClient.TryUpgrade
	}
	return unary(ctx, g.c, true, &pb.UpgradeRequest{Group: g.name, Machine: machine, DropFields: o.DropFields, Replay: o.Replay, AcceptFrom: o.AcceptFrom}, call)
}
