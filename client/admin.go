package client

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// Some methods ask "the first node". This is always the node at Config.Addresses[0]. The
// other methods may ask any node.

// Groups lists the groups of the cluster.
func (c *Client) Groups(ctx context.Context) ([]*pb.GroupInfo, error) {
	res, err := read(ctx, c, &pb.ListGroupsRequest{}, pb.DiarchyClient.ListGroups)
	return res.GetGroups(), err
}

// CreateGroup makes a group. If the answer is lost, the group may exist.
func (c *Client) CreateGroup(ctx context.Context, spec *pb.GroupSpec) (*pb.GroupInfo, error) {
	res, err := unary(ctx, c, false, &pb.CreateGroupRequest{Spec: spec}, pb.DiarchyClient.CreateGroup)
	return res.GetGroup(), err
}

// CreateGroupFrom makes an empty group that runs the same build as the group "source". It needs the right to
// administer both, and no signing key. The spec has a name and no machine. The settings that it leaves out are the
// source's, except its nodes. It may be repeated, and succeeds if such a group exists already.
func (c *Client) CreateGroupFrom(ctx context.Context, source string, spec *pb.GroupSpec) (*pb.GroupInfo, error) {
	res, err := unary(ctx, c, true, &pb.CreateGroupFromRequest{Spec: spec, Source: source}, pb.DiarchyClient.CreateGroupFrom)
	return res.GetGroup(), err
}

// DestroyGroup removes a group and its data. To confirm this, pass the group's name a
// second time.
func (c *Client) DestroyGroup(ctx context.Context, name, confirm string) error {
	_, err := unary(ctx, c, false, &pb.DestroyGroupRequest{Group: name, Confirm: confirm}, pb.DiarchyClient.DestroyGroup)
	return err
}

// Nodes lists the nodes of the cluster.
func (c *Client) Nodes(ctx context.Context) ([]*pb.NodeInfo, error) {
	res, err := read(ctx, c, &pb.ListNodesRequest{}, pb.DiarchyClient.ListNodes)
	return res.GetNodes(), err
}

// ReleaseStatus describes how far the upgrade of the nodes has progressed.
func (c *Client) ReleaseStatus(ctx context.Context) (*pb.ReleaseStatusResponse, error) {
	return read(ctx, c, &pb.ReleaseStatusRequest{}, pb.DiarchyClient.ReleaseStatus)
}

// FinishUpgrade raises the cluster's feature level after all nodes have been upgraded. This
// is needed only if a node has manual_upgrade set; otherwise the level rises by itself. If
// the answer is lost, retry.
func (c *Client) FinishUpgrade(ctx context.Context) error {
	_, err := unary(ctx, c, true, &pb.FinishUpgradeRequest{}, pb.DiarchyClient.FinishUpgrade)
	return err
}

// DrainNode takes one step of removing a node for good. Each call moves one replica to
// another node, and the last call removes the empty node from the cluster. Repeat the call
// until the response's Done is true.
func (c *Client) DrainNode(ctx context.Context, r *pb.DrainNodeRequest) (*pb.DrainNodeResponse, error) {
	return unary(ctx, c, true, r, pb.DiarchyClient.DrainNode)
}

// Rebalance makes the next few moves that spread replicas over the zones, and evenly over the nodes.
// Repeat the call until the response's Done is true. A dry run changes nothing, and lists all moves.
func (c *Client) Rebalance(ctx context.Context, dryRun bool) (*pb.RebalanceResponse, error) {
	if dryRun {
		return read(ctx, c, &pb.RebalanceRequest{DryRun: true}, pb.DiarchyClient.Rebalance)
	}
	return unary(ctx, c, true, &pb.RebalanceRequest{}, pb.DiarchyClient.Rebalance)
}

// SetAutoMoves says whether the cluster makes by itself the moves that let a group survive more. A retry is safe.
func (c *Client) SetAutoMoves(ctx context.Context, on bool) error {
	_, err := unary(ctx, c, true, &pb.SetAutoMovesRequest{On: on}, pb.DiarchyClient.SetAutoMoves)
	return err
}

// Members lists the gossip pool as the first node sees it.
func (c *Client) Members(ctx context.Context) ([]*pb.PoolMember, error) {
	res, err := onFirstNode(ctx, c, true, &pb.MembersRequest{}, pb.DiarchyClient.Members)
	return res.GetMembers(), err
}

// Join makes the first node join a gossip pool. It returns how many of the addresses
// answered.
func (c *Client) Join(ctx context.Context, addrs ...string) (int, error) {
	res, err := onFirstNode(ctx, c, false, &pb.JoinRequest{Addresses: addrs}, pb.DiarchyClient.Join)
	return int(res.GetJoined()), err
}

// Leave makes the first node leave the gossip pool and stop.
func (c *Client) Leave(ctx context.Context) error {
	n, err := c.firstNode()
	if err != nil {
		return err
	}
	e := n.callUnary(ctx, true, func(ctx context.Context) error {
		_, err := n.rpc.Leave(ctx, &pb.LeaveRequest{})
		return err
	})
	if e != nil {
		return e
	}
	return nil
}

// ForceLeave removes a failed member from the gossip pool.
func (c *Client) ForceLeave(ctx context.Context, node string) error {
	_, err := onFirstNode(ctx, c, false, &pb.ForceLeaveRequest{Node: node}, pb.DiarchyClient.ForceLeave)
	return err
}

// Plugins lists the plugins that the first node may run.
func (c *Client) Plugins(ctx context.Context) ([]*pb.Plugin, error) {
	res, err := onFirstNode(ctx, c, true, &pb.ListPluginsRequest{}, pb.DiarchyClient.ListPlugins)
	return res.GetPlugins(), err
}

// Plugin returns one plugin of the first node.
func (c *Client) Plugin(ctx context.Context, name string) (*pb.Plugin, error) {
	res, err := onFirstNode(ctx, c, true, &pb.PluginInfoRequest{Name: name}, pb.DiarchyClient.PluginInfo)
	return res.GetPlugin(), err
}

// Status describes the first node, its replicas, and what it still waits for if it is
// not ready.
func (c *Client) Status(ctx context.Context) (*pb.StatusResponse, error) {
	return onFirstNode(ctx, c, true, &pb.StatusRequest{}, pb.DiarchyClient.Status)
}

// Version returns the versions that the first node runs.
func (c *Client) Version(ctx context.Context) (*pb.VersionResponse, error) {
	return onFirstNode(ctx, c, true, &pb.VersionRequest{}, pb.DiarchyClient.Version)
}

// Status returns the group's status as its leader sees it.
func (g *Group) Status(ctx context.Context) (*pb.GroupStatusResponse, error) {
	return read(ctx, g.c, &pb.GroupStatusRequest{Group: g.name}, pb.DiarchyClient.GroupStatus)
}

// LocalStatus returns the status of the first node's replica only.
func (g *Group) LocalStatus(ctx context.Context) (*pb.GroupStatusResponse, error) {
	return onFirstNode(ctx, g.c, true, &pb.GroupStatusRequest{Group: g.name, Local: true}, pb.DiarchyClient.GroupStatus)
}

// ChangeMembership makes one membership change. If the answer is lost, look at Status
// before you retry: a retry could make the change twice, unless basedOn is set.
func (g *Group) ChangeMembership(ctx context.Context, op pb.ChangeOp, node string, basedOn uint64, force bool) error {
	req := &pb.ChangeMembershipRequest{Group: g.name, Op: op, Node: node, BasedOn: basedOn, Force: force}
	_, err := unary(ctx, g.c, false, req, pb.DiarchyClient.ChangeMembership)
	return err
}

// Replace replaces oldNode by newNode: it adds newNode as a learner, promotes it, and
// removes oldNode.
func (g *Group) Replace(ctx context.Context, oldNode, newNode string, force bool) error {
	req := &pb.ReplaceRequest{Group: g.name, OldNode: oldNode, NewNode: newNode, Force: force}
	_, err := unary(ctx, g.c, false, req, pb.DiarchyClient.Replace)
	return err
}

// PlaceLeader sets the node or the zone that the group's leader should be on. If both are
// empty, any node will do.
func (g *Group) PlaceLeader(ctx context.Context, node, zone string) error {
	_, err := unary(ctx, g.c, true, &pb.PlaceLeaderRequest{Group: g.name, Node: node, Zone: zone}, pb.DiarchyClient.PlaceLeader)
	return err
}

// SetLimits changes those of the group's limits that are not zero, and returns when they apply. The limits of results
// and sessions can rise, and those of idempotency keys can also fall. A higher ResultBytes restarts the state machine.
func (g *Group) SetLimits(ctx context.Context, change *pb.Limits) error {
	_, err := unary(ctx, g.c, true, &pb.SetLimitsRequest{Group: g.name, Limits: change}, pb.DiarchyClient.SetLimits)
	return err
}

// SetQuota limits the size of the group's state, in bytes; 0 removes the limit. Afterwards, commands
// that would grow the state beyond it fail with ErrOverQuota. A retry is safe.
func (g *Group) SetQuota(ctx context.Context, bytes int64) error {
	_, err := unary(ctx, g.c, true, &pb.SetQuotaRequest{Group: g.name, Quota: bytes}, pb.DiarchyClient.SetQuota)
	return err
}

// SetOnCrash says what the group does with a command that crashes its state machine: "halt" or "skip". The
// sender of a skipped command gets ErrSkipped. A retry is safe.
func (g *Group) SetOnCrash(ctx context.Context, do string) error {
	_, err := unary(ctx, g.c, true, &pb.SetOnCrashRequest{Group: g.name, OnCrash: do}, pb.DiarchyClient.SetOnCrash)
	return err
}

// SetTied ties the group to its nodes, or unties it. Automatic moves and Rebalance leave a tied group out. A retry is safe.
func (g *Group) SetTied(ctx context.Context, tied bool) error {
	_, err := unary(ctx, g.c, true, &pb.SetTiedRequest{Group: g.name, Tied: tied}, pb.DiarchyClient.SetTied)
	return err
}

// SwitchOptions say what a group is to run on. What they leave out stays as it is.
type SwitchOptions struct {
	Engine, Durability string
	// Options are changes of the engine's present options, in which an empty value removes one. Another
	// engine begins without options.
	Options map[string]string
	// Wait returns only when the switch is finished, or has been called off (ErrConflict).
	Wait bool
	// DryRun changes nothing, and lists what stands in the way in the response's Obstacles.
	DryRun bool
	// Cancel calls off the switch that is under way. Once that is decided, the error is ErrConflict.
	Cancel bool
}

// SwitchEngine moves the running group to another engine, or to other settings of its engine, while
// clients write. The cluster carries the switch out by itself, and Status shows how far it is. If something
// stands in the way, the error is ErrConflict and nothing was changed. A retry is safe.
func (g *Group) SwitchEngine(ctx context.Context, o SwitchOptions) (*pb.SwitchEngineResponse, error) {
	req := &pb.SwitchEngineRequest{
		Group: g.name, To: &pb.EngineSettings{Engine: o.Engine, Durability: o.Durability, Options: o.Options},
		Wait: o.Wait, DryRun: o.DryRun, Cancel: o.Cancel,
	}
	if o.DryRun {
		return read(ctx, g.c, req, pb.DiarchyClient.SwitchEngine)
	}
	return unary(ctx, g.c, true, req, pb.DiarchyClient.SwitchEngine)
}

// Transfer hands leadership to a node; the group chooses one if toNode is empty.
func (g *Group) Transfer(ctx context.Context, toNode string) error {
	_, err := unary(ctx, g.c, toNode != "", &pb.TransferRequest{Group: g.name, ToNode: toNode}, pb.DiarchyClient.Transfer)
	return err
}

// Upgrade switches the group to another version of its state machine, named as in
// GroupSpec, without downtime. All replicas switch at the same place in the log, or
// none does. It is refused if the new version loses a field of a JSON snapshot, or if its
// invariant does not hold. A retry is safe.
func (g *Group) Upgrade(ctx context.Context, machine string) (*pb.UpgradeResponse, error) {
	return g.UpgradeDropping(ctx, machine)
}

// UpgradeDropping is Upgrade to a version that is meant to lose the given fields, or any with "*".
func (g *Group) UpgradeDropping(ctx context.Context, machine string, fields ...string) (*pb.UpgradeResponse, error) {
	return unary(ctx, g.c, true, &pb.UpgradeRequest{Group: g.name, Machine: machine, DropFields: fields}, pb.DiarchyClient.Upgrade)
}

// TryUpgrade is the dry run of UpgradeDropping. It changes nothing. The answer's Trial has the new
// version's faults, and the recent commands that it answers differently.
func (g *Group) TryUpgrade(ctx context.Context, machine string, dropFields ...string) (*pb.UpgradeResponse, error) {
	return unary(ctx, g.c, true, &pb.UpgradeRequest{Group: g.name, Machine: machine, DropFields: dropFields}, pb.DiarchyClient.TryUpgrade)
}

// Rebuild replaces the state of a node's replica by the leader's state, and ends the replica's
// quarantine. If the answer is lost, retry.
func (g *Group) Rebuild(ctx context.Context, node string) error {
	_, err := unary(ctx, g.c, true, &pb.RebuildRequest{Group: g.name, Node: node}, pb.DiarchyClient.Rebuild)
	return err
}

// Shrink has a node's replica build its machine's files anew, which frees the room of deleted data. The machine runs
// meanwhile, and then restarts. A leader hands over just before. A large state takes minutes.
func (g *Group) Shrink(ctx context.Context, node string) (*pb.ShrinkResponse, error) {
	return unary(ctx, g.c, true, &pb.ShrinkRequest{Group: g.name, Node: node}, pb.DiarchyClient.Shrink)
}

// Purge removes from the nodes what the group's state machine has deleted, and with it the group's history: see
// docs/operating/deleting-data.md. confirm must be the group's name. The response says where such data may remain.
// A large state takes minutes. If the error says that it may have happened, the purge is incomplete: repeat it.
func (g *Group) Purge(ctx context.Context, confirm string) (*pb.PurgeResponse, error) {
	return unary(ctx, g.c, false, &pb.PurgeRequest{Group: g.name, Confirm: confirm}, pb.DiarchyClient.Purge)
}

// TryPurge is the dry run of Purge. The response lists the obstacles, or else what a purge would delete and leave.
func (g *Group) TryPurge(ctx context.Context) (*pb.PurgeResponse, error) {
	return read(ctx, g.c, &pb.PurgeRequest{Group: g.name, DryRun: true}, pb.DiarchyClient.Purge)
}

// CheckStates has the replicas compare their whole states and check their files now, and waits for the verdict. A large state
// takes minutes.
func (g *Group) CheckStates(ctx context.Context) (*pb.CheckStatesResponse, error) {
	return unary(ctx, g.c, true, &pb.CheckStatesRequest{Group: g.name}, pb.DiarchyClient.CheckStates)
}

// Accept accepts the state that the group has after another build of its machine has executed the log again. If
// results have differed, the leader's state becomes the group's, and the former one is lost. That is refused while
// a voter still serves the former state.
func (g *Group) Accept(ctx context.Context) error {
	_, err := unary(ctx, g.c, false, &pb.AcceptRequest{Group: g.name}, pb.DiarchyClient.Accept)
	return err
}

// Skip unblocks a group whose state machine crashes on a command: the group continues
// without that command. Pass the command's number, which is MachineStatus.Halted in Status.
// If the answer is lost, retry; the command is skipped only once. The skip is refused without proof
// that no client has been told of the command, as while a member of the group does not answer.
func (g *Group) Skip(ctx context.Context, at uint64) error {
	_, err := unary(ctx, g.c, false, &pb.ResolveRequest{Group: g.name, At: at, Skip: true}, pb.DiarchyClient.Resolve)
	return err
}

// SkipAcceptingLoss is Skip without the proof. An acknowledged write may be lost.
func (g *Group) SkipAcceptingLoss(ctx context.Context, at uint64) error {
	_, err := unary(ctx, g.c, false, &pb.ResolveRequest{Group: g.name, At: at, Skip: true, AcceptLoss: true}, pb.DiarchyClient.Resolve)
	return err
}

// UpgradeAt unblocks a group whose state machine crashes on a command: another version of the state
// machine executes this command and all later ones. Name the version as in GroupSpec, and pass the
// command's number as in Skip. Every reachable replica tries the new version first. If one of them
// refuses it, nothing changes. If the answer is lost, look at Status.
func (g *Group) UpgradeAt(ctx context.Context, at uint64, machine string) error {
	return g.UpgradeAtDropping(ctx, at, machine)
}

// UpgradeAtDropping is UpgradeAt with the fields of UpgradeDropping.
func (g *Group) UpgradeAtDropping(ctx context.Context, at uint64, machine string, fields ...string) error {
	return g.UpgradeAtWith(ctx, at, machine, UpgradeOptions{DropFields: fields})
}

// TakeSnapshot makes the first node's replica take a snapshot now.
func (g *Group) TakeSnapshot(ctx context.Context) (*pb.SnapshotReport, error) {
	return onFirstNode(ctx, g.c, false, &pb.TakeSnapshotRequest{Group: g.name}, pb.DiarchyClient.TakeSnapshot)
}

// Checksum returns a hash of the state of the first node's replica.
func (g *Group) Checksum(ctx context.Context) (*pb.ChecksumResponse, error) {
	return onFirstNode(ctx, g.c, true, &pb.ChecksumRequest{Group: g.name}, pb.DiarchyClient.Checksum)
}
