package server

import (
	"context"
	"io"
	"runtime"
	"slices"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

func (p *rpc) ListGroups(ctx context.Context, _ *pb.ListGroupsRequest) (*pb.ListGroupsResponse, error) {
	groups, err := p.svc.Groups(ctx)
	return &pb.ListGroupsResponse{Groups: each(groups, groupPB)}, toConnect(err)
}

func (p *rpc) GroupStatus(ctx context.Context, m *pb.GroupStatusRequest) (*pb.GroupStatusResponse, error) {
	if m.Local {
		r, err := p.svc.LocalStatus(m.Group)
		if err != nil {
			return nil, toConnect(err)
		}
		return &pb.GroupStatusResponse{
			Leader: string(r.Leader), Term: uint64(r.Term), Replicas: []*pb.ReplicaStatus{replicaPB(callInfoFrom(ctx).replicaFor(m.Group, r))},
			Info: &pb.GroupInfo{Spec: &pb.GroupSpec{Name: m.Group}},
		}, nil
	}
	st, err := p.svc.GroupStatus(ctx, m.Group)
	if err != nil {
		return nil, toConnect(err)
	}
	return statusPB(callInfoFrom(ctx).groupFor(m.Group, st)), nil
}

func (p *rpc) CreateGroup(ctx context.Context, m *pb.CreateGroupRequest) (*pb.CreateGroupResponse, error) {
	if m.Spec == nil {
		return nil, toConnect(engine.ErrInvalid.Because("no group given"))
	}
	info, err := p.svc.CreateGroup(ctx, specpb.Spec(m.Spec))
	return &pb.CreateGroupResponse{Group: groupPB(info)}, toConnect(err)
}

func (p *rpc) DestroyGroup(ctx context.Context, m *pb.DestroyGroupRequest) (*pb.DestroyGroupResponse, error) {
	return &pb.DestroyGroupResponse{}, toConnect(p.svc.DestroyGroup(ctx, m.Group, m.Confirm))
}

var changeOps = map[pb.ChangeOp]engine.ChangeOp{
	pb.ChangeOp_CHANGE_OP_ADD_LEARNER: engine.AddLearner,
	pb.ChangeOp_CHANGE_OP_PROMOTE:     engine.Promote,
	pb.ChangeOp_CHANGE_OP_DEMOTE:      engine.Demote,
	pb.ChangeOp_CHANGE_OP_REMOVE:      engine.Remove,
}

func (p *rpc) ChangeMembership(ctx context.Context, m *pb.ChangeMembershipRequest) (*pb.ChangeMembershipResponse, error) {
	op, ok := changeOps[m.Op]
	if !ok {
		return nil, toConnect(engine.ErrInvalid.Because("membership change %s: expected add-learner, promote, demote or remove", m.Op))
	}
	err := p.svc.ChangeMembership(ctx, m.Group, service.ChangeRequest{Op: op, Node: m.Node, BasedOn: m.BasedOn, Force: m.Force})
	return &pb.ChangeMembershipResponse{}, toConnect(err)
}

func (p *rpc) Replace(ctx context.Context, m *pb.ReplaceRequest) (*pb.ReplaceResponse, error) {
	return &pb.ReplaceResponse{}, toConnect(p.svc.Replace(ctx, m.Group, m.OldNode, m.NewNode, m.Force))
}

func (p *rpc) Transfer(ctx context.Context, m *pb.TransferRequest) (*pb.TransferResponse, error) {
	return &pb.TransferResponse{}, toConnect(p.svc.Transfer(ctx, m.Group, m.ToNode))
}

func (p *rpc) Rebuild(ctx context.Context, m *pb.RebuildRequest) (*pb.RebuildResponse, error) {
	return &pb.RebuildResponse{}, toConnect(p.svc.Rebuild(ctx, m.Group, m.Node))
}

func (p *rpc) Accept(ctx context.Context, m *pb.AcceptRequest) (*pb.AcceptResponse, error) {
	return &pb.AcceptResponse{}, toConnect(p.svc.Accept(ctx, m.Group))
}

func (p *rpc) CheckStates(ctx context.Context, m *pb.CheckStatesRequest) (*pb.CheckStatesResponse, error) {
	rep, err := p.svc.CheckStates(ctx, m.Group)
	return &pb.CheckStatesResponse{Number: rep.Number, Replicas: each(rep.Replicas, func(r service.CheckedReplica) *pb.CheckedReplica {
		return &pb.CheckedReplica{Node: string(r.Node), Name: r.Name, Outcome: string(r.Outcome), Detail: r.Detail}
	})}, toConnect(err)
}

func (p *rpc) Shrink(ctx context.Context, m *pb.ShrinkRequest) (*pb.ShrinkResponse, error) {
	rep, err := p.svc.Shrink(ctx, m.Group, m.Node)
	return &pb.ShrinkResponse{BytesBefore: rep.BytesBefore, BytesAfter: rep.BytesAfter}, toConnect(err)
}

func (p *rpc) TakeSnapshot(ctx context.Context, m *pb.TakeSnapshotRequest) (*pb.SnapshotReport, error) {
	rep, err := p.svc.TakeSnapshot(ctx, m.Group)
	return reportPB(rep), toConnect(err)
}

func (p *rpc) Checksum(ctx context.Context, m *pb.ChecksumRequest) (*pb.ChecksumResponse, error) {
	c, err := p.svc.Checksum(ctx, m.Group)
	return &pb.ChecksumResponse{Number: c.Number, History: uuidText(c.History), Sha256: c.SHA256}, toConnect(err)
}

func (p *rpc) SaveSnapshot(ctx context.Context, m *pb.SaveSnapshotRequest, out *connect.ServerStream[pb.SaveSnapshotResponse]) error {
	if m.Stale {
		return sendFile(ctx, p.svc.BackupHere, m.Group, out)
	}
	return sendFile(ctx, p.svc.Backup, m.Group, out)
}

func (p *rpc) Export(ctx context.Context, m *pb.ExportRequest, out *connect.ServerStream[pb.SaveSnapshotResponse]) error {
	return sendFile(ctx, p.svc.Export, m.Group, out)
}

// sendFile sends a backup or an export, and then its report.
func sendFile(ctx context.Context, take func(context.Context, string, io.Writer) (service.SnapshotReport, error), group string, out *connect.ServerStream[pb.SaveSnapshotResponse]) error {
	w := &chunkWriter{out: out, held: make([]byte, 0, chunkBytes)}
	rep, err := take(ctx, group, w)
	if err == nil {
		err = w.flush()
	}
	if err != nil {
		return toConnect(err)
	}
	return out.Send(&pb.SaveSnapshotResponse{Report: reportPB(rep)})
}

func (p *rpc) RestoreSnapshot(ctx context.Context, in *connect.ClientStream[pb.RestoreSnapshotRequest]) (*pb.SnapshotReport, error) {
	r := &chunkReader{in: in}
	group, o, err := r.restoreHead()
	if err != nil {
		return nil, toConnect(engine.ErrInvalid.Because("the backup did not arrive: %s; nothing was restored", err))
	}
	if err := p.s.callers.checkRestore(o); err != nil {
		return nil, toConnect(err)
	}
	rep, err := p.svc.Restore(ctx, group, r, o)
	return reportPB(rep), toConnect(err)
}

func (p *rpc) ListNodes(ctx context.Context, _ *pb.ListNodesRequest) (*pb.ListNodesResponse, error) {
	nodes, err := p.svc.Nodes(ctx)
	if err != nil {
		return nil, toConnect(err)
	}
	out := each(nodes, nodePB)
	who := callInfoFrom(ctx)
	if _, err := who.check(need{reader, clusterData}, ""); err != nil {
		for i, n := range out { // without this permission, a client gets only what it needs to find the nodes, and its groups on them
			readable := slices.DeleteFunc(slices.Clone(n.Groups), func(group string) bool { return !who.mayLocate(group) })
			out[i] = &pb.NodeInfo{Id: n.Id, Name: n.Name, Status: n.Status, ClientAddr: n.ClientAddr, Zone: n.Zone, Groups: readable, Cluster: n.Cluster}
		}
	}
	return &pb.ListNodesResponse{Nodes: out}, nil
}

var (
	errNoGossip  = engine.ErrUnsupported.Because("this node runs without gossip")
	errNoPlugins = engine.ErrUnsupported.Because("this node runs without plugins")
)

func (p *rpc) Members(ctx context.Context, _ *pb.MembersRequest) (*pb.MembersResponse, error) {
	if p.s.cfg.Gossip == nil {
		return nil, toConnect(errNoGossip)
	}
	members, err := p.s.cfg.Gossip.Members(ctx)
	return &pb.MembersResponse{Members: members}, toConnect(err)
}

func (p *rpc) Join(ctx context.Context, m *pb.JoinRequest) (*pb.JoinResponse, error) {
	if p.s.cfg.Gossip == nil {
		return nil, toConnect(errNoGossip)
	}
	if len(m.Addresses) == 0 {
		return nil, toConnect(engine.ErrInvalid.Because("join needs at least one gossip address (host:port)"))
	}
	n, err := p.s.cfg.Gossip.Join(ctx, m.Addresses)
	return &pb.JoinResponse{Joined: int64(n)}, toConnect(err)
}

func (p *rpc) Leave(ctx context.Context, _ *pb.LeaveRequest) (*pb.LeaveResponse, error) {
	if p.s.cfg.Gossip == nil {
		return nil, toConnect(errNoGossip)
	}
	return &pb.LeaveResponse{}, toConnect(p.s.cfg.Gossip.Leave(ctx))
}

func (p *rpc) ForceLeave(ctx context.Context, m *pb.ForceLeaveRequest) (*pb.ForceLeaveResponse, error) {
	if p.s.cfg.Gossip == nil {
		return nil, toConnect(errNoGossip)
	}
	return &pb.ForceLeaveResponse{}, toConnect(p.s.cfg.Gossip.ForceLeave(ctx, m.Node))
}

func (p *rpc) ListPlugins(ctx context.Context, _ *pb.ListPluginsRequest) (*pb.ListPluginsResponse, error) {
	if p.s.cfg.Plugins == nil {
		return nil, toConnect(errNoPlugins)
	}
	l, err := p.s.cfg.Plugins.List(ctx)
	return &pb.ListPluginsResponse{Plugins: l}, toConnect(err)
}

func (p *rpc) PluginInfo(ctx context.Context, m *pb.PluginInfoRequest) (*pb.PluginInfoResponse, error) {
	if p.s.cfg.Plugins == nil {
		return nil, toConnect(errNoPlugins)
	}
	info, err := p.s.cfg.Plugins.Info(ctx, m.Name)
	return &pb.PluginInfoResponse{Plugin: info}, toConnect(err)
}

func (p *rpc) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	groups, replicas := p.s.localReplicas()
	missing := p.s.unready(ctx, service.ForAll)
	return &pb.StatusResponse{
		Node: nodePB(p.svc.Self()), Groups: groups, Replicas: each(replicas, replicaPB),
		Ready: len(missing) == 0, Missing: missing,
	}, nil
}

func (p *rpc) Version(context.Context, *pb.VersionRequest) (*pb.VersionResponse, error) {
	return &pb.VersionResponse{Version: p.s.cfg.Version, Go: runtime.Version(), Commit: p.s.cfg.Commit, Features: p.s.features()}, nil
}

func (s *Server) features() (all []string) {
	if s.svc.HonorsKeys() {
		all = append(all, pb.FeatureKeys)
	}
	if s.svc.RefusesDowngrades() {
		all = append(all, pb.FeatureRefuseDowngrade)
	}
	return append(all, pb.FeatureNoAccess)
}
