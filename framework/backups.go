package framework

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/inbound"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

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
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return a, err
	}
	r := n.replicas.Get(t.Info.ID)
	if r == nil {
		return a, engine.ErrNoSuchGroup.Because("node %q has no replica of group %q: ask one that has, see 'diarchy group status %s'", n.cfg.Name, group, group)
	}
	g, err := r.Running()
	if err == nil {
		a, err = call(g, ctx)
	}
	return a, n.router.ClientError(err)
}

// Backup implements Service. It saves the leader's state, which includes every command that
// was answered before the call.
func (n *Node) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	return n.fromLeader(ctx, group, w, (*replica.Group).Backup, (*peer.Peer).FetchBackup)
}

// Export implements Service.
func (n *Node) Export(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	if group == service.SystemGroup {
		return service.SnapshotReport{}, engine.ErrInvalid.Because("no program can replay group %q, which the nodes run themselves: see 'diarchy group snapshot save'", group)
	}
	return n.fromLeader(ctx, group, w, (*replica.Group).Export, (*peer.Peer).FetchExport)
}

func (n *Node) fromLeader(ctx context.Context, group string, w io.Writer, write inbound.WriteFile, fetch inbound.FetchFile) (service.SnapshotReport, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.SnapshotReport{}, err
	}
	count := &peer.ArchiveWriter{W: w}
	rep, err := router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (service.SnapshotReport, error) {
			if err := g.MustLead(); err != nil {
				return service.SnapshotReport{}, err
			}
			rep, err := write(g, ctx, count)
			return rep, count.BrokeOff(err)
		},
		func(p *peer.Peer) (service.SnapshotReport, error) {
			return fetch(p, ctx, &peerpb.BackupRequest{Group: t.Info.ID[:]}, count)
		})
	return rep, n.router.ClientError(err)
}

// BackupHere implements Service.
func (n *Node) BackupHere(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	return onOwnReplica(ctx, n, group, func(g *replica.Group, ctx context.Context) (service.SnapshotReport, error) {
		count := &peer.ArchiveWriter{W: w}
		rep, err := g.BackupHere(ctx, count)
		return rep, count.BrokeOff(err)
	})
}

// Restore implements Service. It sends an archive to the group's leader. An archive can
// be read only once, so the leader must confirm that it leads before the first byte is read. A
// follower cannot confirm this: the leader that it names may still be starting.
func (n *Node) Restore(ctx context.Context, group string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.SnapshotReport{}, err
	}
	if t.Info.System {
		rep, err := n.restoreCatalogue(ctx, r, o)
		return rep, n.router.ClientError(err)
	}
	id := t.Info.ID
	type restorer func() (service.SnapshotReport, error)
	restore, err := router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (restorer, error) {
			return func() (service.SnapshotReport, error) { return n.rollout.Restore(ctx, id, g, r, o) }, g.MustLead()
		},
		func(p *peer.Peer) (restorer, error) {
			if said := n.survey.AskReplicas(ctx, id, []engine.NodeID{p.Node})[p.Node]; said.Status.Role != engine.RoleLeader.String() {
				return nil, engine.ErrNotLeader.Because("group %q has no leader now; retry", group)
			}
			return func() (service.SnapshotReport, error) { return p.SendRestore(ctx, id, r, o) }, nil
		})
	if err != nil {
		return service.SnapshotReport{}, err
	}
	rep, err := restore()
	return rep, n.router.FinalError(t, err)
}

// The following methods serve the continuous backup (internal/app/archive).

// Replicas returns this node's replicas that run. [Node.Changed] tells of others. The node closes them.
func (n *Node) Replicas() (running []*replica.Group) {
	for _, r := range n.replicas.All().ByID {
		if g := r.Live(); g != nil {
			running = append(running, g)
		}
	}
	return running
}

// ReportTakenOver sets [service.NodeInfo].TakenOver, which the cluster's health shows as a critical problem.
func (n *Node) ReportTakenOver(is bool) { n.survey.Published.TakenOver.Store(is) }

// Play implements Service. A node plays one export at a time, because each takes the room of a replica.
func (n *Node) Play(ctx context.Context, group string, export io.Reader, until service.Until, backup io.Writer) error {
	if err := service.ValidName(group); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	machines := func(machine string) (fsm.Factory, error) {
		if err := n.builds.CheckAllowed(ctx, programs.Ref{Group: group, Machine: machine}); err != nil {
			return nil, err
		}
		return n.cfg.Machines(group, machine)
	}
	err := n.dir.WithTrialDir(func(dir string) error {
		return n.resources.Machines.Run(ctx, budget.Playback, func(ctx context.Context) error {
			return replica.PlayToBackup(ctx, replica.PlaybackConfig{Dir: dir, TempBudget: n.resources.Temp, Machines: machines}, export, until, backup)
		})
	})
	if err == nil {
		return nil
	}
	if budget.IsShortage(err) { // it names the node
		return engine.ErrNoRoom.Because("%s; nothing was changed", err)
	}
	kind := engine.ErrConflict
	for _, known := range []*engine.Error{engine.ErrBusy, engine.ErrNoRoom, engine.ErrDenied, engine.ErrUnsupported, engine.ErrInvalid} {
		if errors.Is(err, known) {
			kind = known
		}
	}
	return kind.Because("on node %s, %s; nothing was changed", n.cfg.Name, service.ValidText(err.Error()))
}

// The following methods serve the scheduled backups (internal/app/backup).

// TryBackup loads an archive of a group on a spare machine, on a node that has a replica of the group and the room for a
// second state. No group changes. The text says why the archive has failed, and is empty if it was loaded. An error
// means that no node has tried it.
//
// A failure may be one node's, so the archive counts as loaded if any of them loads it. While a check has put the group's
// state in doubt, every archive fails: wrong rows load like any others, and would push the last sound backups out.
func (n *Node) TryBackup(ctx context.Context, group engine.UUID, archive io.ReaderAt, size int64) (failure string, _ error) {
	v := n.views.Get()
	g := v.ByID[group]
	if g == nil || g.System {
		return "", engine.ErrNoSuchGroup.Because("the group has no machine to try its backup on")
	}
	for _, p := range n.survey.GroupStatus(ctx, &g.GroupInfo).Health.Problems {
		if health.PutsStateInDoubt(p) {
			return "its state may be wrong, because the group has had the problem " + p.Name, nil
		}
	}
	nodes := slices.Clone(g.Placed)
	if i := slices.Index(nodes, n.cfg.ID); i > 0 { // the archive need not travel
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	var refusals []string
	for _, id := range nodes {
		switch why, err := n.tryBackupOn(ctx, id, group, io.NewSectionReader(archive, 0, size)); {
		case ctx.Err() != nil && failure == "":
			return "", context.Cause(ctx)
		case err != nil:
			refusals = append(refusals, fmt.Sprintf("node %s: %v", v.State.NameOf(id), err))
		case why == "":
			return "", nil
		case failure == "":
			failure = fmt.Sprintf("on node %s, %s", v.State.NameOf(id), why)
		}
	}
	if failure != "" {
		return failure, nil
	}
	return "", errors.New(strings.Join(refusals, "; "))
}

func (n *Node) tryBackupOn(ctx context.Context, id engine.NodeID, group engine.UUID, archive *io.SectionReader) (string, error) {
	if id != n.cfg.ID {
		var failure string
		err := n.peerCalls.Await(ctx, id, func(ctx context.Context, p *peer.Peer) (err error) {
			failure, err = p.SendTrial(ctx, group, archive, archive.Size())
			return err
		})
		return failure, err
	}
	r := n.replicas.Get(group)
	if r == nil {
		return "", engine.ErrNoSuchGroup.Because("its replica has not started")
	}
	g, err := r.Running()
	if err != nil {
		return "", err
	}
	return g.TrySizedBackup(ctx, archive, archive.Size())
}

// ReportUnloadable sets [service.NodeInfo].Unloadable, which the cluster's health shows as problems.
func (n *Node) ReportUnloadable(groups []service.UnloadableBackup) {
	groups = slices.Clone(groups)
	n.survey.Published.Unloadable.Store(&groups)
}

// ReportBackupFailures sets [service.NodeInfo].BackupFailures, which the cluster's health shows as a problem.
func (n *Node) ReportBackupFailures(inARow int) {
	n.survey.Published.BackupFailures.Store(int64(inARow))
}

// ReportPruneFailures sets [service.NodeInfo].PruneFailures, which the cluster's health shows as a problem.
func (n *Node) ReportPruneFailures(inARow int) { n.survey.Published.PruneFailures.Store(int64(inARow)) }

// SetBackupStreak publishes the counts of the node that takes the backups, under a new version.
func (n *Node) SetBackupStreak(s service.BackupStreak) {
	s.Version = max(n.cfg.Now().UnixMilli(), n.survey.BackupStreak().Version+1)
	n.survey.Published.BackupStreak.Store(&s)
}

// BackupStreak returns the newest streak among the nodes of the system group, and remembers it. Other nodes ask nobody.
func (n *Node) BackupStreak(ctx context.Context) service.BackupStreak {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, id := range peercalls.MemberIDs(n.replicas.Membership(n.identity.SystemID())) {
		ask[id] = nil
	}
	for _, a := range n.survey.AskNodes(ctx, ask) {
		if s := a.Info.BackupStreak; s.Version > n.survey.BackupStreak().Version {
			n.survey.Published.BackupStreak.Store(&s)
		}
	}
	return n.survey.BackupStreak()
}

// ReportBackupSchedule sets [service.NodeInfo].HasBackups. It is a problem if only some nodes have a schedule.
func (n *Node) ReportBackupSchedule(has bool) { n.survey.Published.HasBackups.Store(has) }

// ReportBackupRecipients sets [service.NodeInfo].BackupRecipients, for which 'diarchy backup save' encrypts too.
func (n *Node) ReportBackupRecipients(keys []string) { n.survey.Published.Recipients.Store(&keys) }
