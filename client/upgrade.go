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
	// AllowDowngrade accepts that a migration may run twice. Without it, the error has CodeInvalid if the new machine
	// reports a version that has written the group's state before, or a lower one, or any other after a downgrade.
	AllowDowngrade bool
	// Deprecated: It has no effect. A downgrade is refused unless AllowDowngrade is set.
	RefuseDowngrade bool
}

// UpgradeWith is [Group.Upgrade] with options.
func (g *Group) UpgradeWith(ctx context.Context, machine string, o UpgradeOptions) (*pb.UpgradeResponse, error) {
	call := pb.DiarchyClient.Upgrade
	if o.DryRun {
		call = pb.DiarchyClient.TryUpgrade
	}
	return unary(ctx, g.c, true, &pb.UpgradeRequest{
		Group: g.name, Machine: machine, DropFields: o.DropFields, Replay: o.Replay, AcceptFrom: o.AcceptFrom,
		AllowDowngrade: o.AllowDowngrade, RefuseDowngrade: !o.AllowDowngrade,
	}, call)
}

// UpgradeAtWith is [Group.UpgradeAt] with options. It has no DryRun and no Replay.
func (g *Group) UpgradeAtWith(ctx context.Context, at uint64, machine string, o UpgradeOptions) error {
	if o.DryRun || o.Replay {
		return &Error{Code: pb.CodeInvalid, Happened: No, Message: "an upgrade at a halted command has no dry run and no replay; nothing was changed"}
	}
	q := &pb.ResolveRequest{
		Group: g.name, At: at, Upgrade: machine, DropFields: o.DropFields, AllowDowngrade: o.AllowDowngrade, RefuseDowngrade: !o.AllowDowngrade,
	}
	_, err := unary(ctx, g.c, false, q, pb.DiarchyClient.Resolve)
	return err
}

// TryRevert says what a revert would do, and changes nothing. The error has CodeConflict if a later build was sent and never ran.
func (g *Group) TryRevert(ctx context.Context) (*pb.RevertResponse, error) {
	return read(ctx, g.c, &pb.RevertRequest{Group: g.name, DryRun: true}, pb.DiarchyClient.Revert)
}

// RevertFrom returns the group to the state machine and the state from before its last upgrade. That discards all commands
// since, and ends the group's sessions, as a restore does. It takes the state machine to leave, as in GroupSpec.
//
// The error has CodeConflict if the group runs another, if no member has the earlier state, which is also so after
// a revert, or if the leader cannot save the present state first.
func (g *Group) RevertFrom(ctx context.Context, machine string) (*pb.RevertResponse, error) {
	return g.RevertWith(ctx, machine, RevertOptions{})
}

// RevertOptions are the settings of Group.RevertWith.
type RevertOptions struct {
	// AcceptLoss reverts even if the leader cannot save the present state first.
	AcceptLoss bool
}

// RevertWith is [Group.RevertFrom] with options.
func (g *Group) RevertWith(ctx context.Context, machine string, o RevertOptions) (*pb.RevertResponse, error) {
	if machine == "" { // the previous release would revert whatever the group runs
		return nil, &Error{Code: pb.CodeInvalid, Happened: No, Message: "name the state machine to leave; nothing was changed"}
	}
	return unary(ctx, g.c, false, &pb.RevertRequest{Group: g.name, FromMachine: machine, AcceptLoss: o.AcceptLoss}, pb.DiarchyClient.Revert)
}

// TryRevertFrom says what [Group.RevertFrom] would do, and changes nothing.
func (g *Group) TryRevertFrom(ctx context.Context, machine string) (*pb.RevertResponse, error) {
	return read(ctx, g.c, &pb.RevertRequest{Group: g.name, FromMachine: machine, DryRun: true}, pb.DiarchyClient.Revert)
}
