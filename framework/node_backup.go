package framework

import (
	"context"
	"errors"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

var _ service.Exporter = (*Node)(nil)

// TakeSnapshot implements Service.
func (n *Node) TakeSnapshot(ctx context.Context, group string) (service.SnapshotReport, error) {
	return onOwnReplica(ctx, n, group, (*replica.Group).Snapshot)
}

// Checksum implements Service.
func (n *Node) Checksum(ctx context.Context, group string) (service.Checksum, error) {
	return onOwnReplica(ctx, n, group, (*replica.Group).Checksum)
}

// onOwnReplica executes a request that concerns only this node's replica of a group.
func onOwnReplica[A any](ctx context.Context, n *Node, group string, call func(*replica.Group, context.Context) (A, error)) (a A, err error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return a, err
	}
	r := n.replicas.get(t.info.ID)
	if r == nil {
		return a, engine.ErrNoSuchGroup.Because("node %q has no replica of group %q: ask one that has, see 'diarchy group status %s'", n.cfg.Name, group, group)
	}
	g, err := r.running()
	if err == nil {
		a, err = call(g, ctx)
	}
	return a, n.router.clientError(err)
}

// Backup implements Service. It saves the leader's state, which includes every command that
// was answered before the call.
func (n *Node) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	return n.fromLeader(ctx, group, w, (*replica.Group).Backup, (*peer.Peer).FetchBackup)
}

// Export implements service.Exporter.
func (n *Node) Export(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	if group == service.SystemGroup {
		return service.SnapshotReport{}, engine.ErrInvalid.Because("no program can replay group %q, which the nodes run themselves: see 'diarchy group snapshot save'", group)
	}
	return n.fromLeader(ctx, group, w, (*replica.Group).Export, (*peer.Peer).FetchExport)
}

// A writeFile makes a backup or an export of a replica. A fetchFile gets it from another node.
type (
	writeFile func(*replica.Group, context.Context, io.Writer) (service.SnapshotReport, error)
	fetchFile func(*peer.Peer, context.Context, *peerpb.BackupRequest, *peer.ArchiveWriter) (service.SnapshotReport, error)
)

func (n *Node) fromLeader(ctx context.Context, group string, w io.Writer, write writeFile, fetch fetchFile) (service.SnapshotReport, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.SnapshotReport{}, err
	}
	count := &peer.ArchiveWriter{W: w}
	rep, err := route(ctx, n.router, t,
		func(g *replica.Group) (service.SnapshotReport, error) {
			if err := g.MustLead(); err != nil {
				return service.SnapshotReport{}, err
			}
			rep, err := write(g, ctx, count)
			return rep, count.BrokeOff(err)
		},
		func(p *peer.Peer) (service.SnapshotReport, error) {
			return fetch(p, ctx, &peerpb.BackupRequest{Group: t.info.ID[:]}, count)
		})
	return rep, n.router.clientError(err)
}

// BackupHere implements Service.
func (n *Node) BackupHere(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	return onOwnReplica(ctx, n, group, func(g *replica.Group, ctx context.Context) (service.SnapshotReport, error) {
		count := &peer.ArchiveWriter{W: w}
		rep, err := g.BackupHere(ctx, count)
		return rep, count.BrokeOff(err)
	})
}

// Restore implements service.Restorer. It sends an archive to the group's leader. An archive can
// be read only once, so the leader must confirm that it leads before the first byte is read. A
// follower cannot confirm this: the leader that it names may still be starting.
func (n *Node) Restore(ctx context.Context, group string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.SnapshotReport{}, err
	}
	if t.info.System {
		rep, err := n.restoreCatalogue(ctx, r, o)
		return rep, n.router.clientError(err)
	}
	id := t.info.ID
	type restorer func() (service.SnapshotReport, error)
	restore, err := route(ctx, n.router, t,
		func(g *replica.Group) (restorer, error) {
			return func() (service.SnapshotReport, error) { return n.coordinator.restore(ctx, id, g, r, o) }, g.MustLead()
		},
		func(p *peer.Peer) (restorer, error) {
			if said := n.survey.askAll(ctx, id, []engine.NodeID{p.Node})[p.Node]; said.Status.Role != engine.RoleLeader.String() {
				return nil, engine.ErrNotLeader.Because("group %q has no leader now; retry", group)
			}
			return func() (service.SnapshotReport, error) { return p.SendRestore(ctx, id, r, o) }, nil
		})
	if err != nil {
		return service.SnapshotReport{}, err
	}
	rep, err := restore()
	return rep, n.router.lastError(t, err)
}

// restore restores a backup on the leader. The backup is checked and stored (staged)
// on this node, then on every member that can be reached. Only then does the group
// commit the restore.
func (co *coordinator) restore(ctx context.Context, id engine.UUID, g *replica.Group, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	s := g.EngineStatus()
	if s.Role != engine.RoleLeader {
		return service.SnapshotReport{}, replica.NotLeader(s)
	}
	stage := g.StageRestore
	if o.AnyVersion {
		stage = g.StageAnyVersion
	}
	hash, rep, err := stage(ctx, r)
	if err != nil {
		return rep, err
	}
	rep.NotTried, err = co.stageOnMembers(ctx, g, &peerpb.StageRequest{Group: id[:], Hash: hash[:]}, rep.NotTried)
	if err != nil {
		return rep, err
	}
	if err := co.raiseLimits(ctx, id, g, hash); err != nil {
		return rep, err
	}
	begins, err := g.RestoreStaged(ctx, hash, o.OnlyEmpty)
	if err != nil {
		return rep, err
	}
	rep.Number, rep.History, rep.Position = begins.Number, begins.History, g.Status().Applied
	return rep, nil
}

// raiseLimits gives an empty group the higher limits of a staged backup. That must come before the restore, or the
// backup's idempotency keys could expire early.
func (co *coordinator) raiseLimits(ctx context.Context, id engine.UUID, g *replica.Group, hash [32]byte) error {
	higher, err := g.LimitsToRaise(hash)
	info := co.views.Get().ByID[id]
	if err != nil || higher == (service.Limits{}) || info == nil {
		return err
	}
	err = co.limits.SetLimits(ctx, info.Name, higher)
	if err == nil || errors.Is(err, engine.ErrUnsupported) { // such a cluster refuses the backup
		return nil
	}
	return engine.ErrNoQuorum.Because("group %q needs the backup's higher limits first (%s); nothing was restored", info.Name, err)
}
