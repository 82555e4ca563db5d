package framework

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// This file has the node's doors for the scheduled backups, which internal/app/backup takes.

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
	for _, p := range n.survey.statusOf(ctx, &g.GroupInfo).Health.Problems {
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
		err := n.others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) (err error) {
			failure, err = p.SendTrial(ctx, group, archive, archive.Size())
			return err
		})
		return failure, err
	}
	r := n.replicas.get(group)
	if r == nil {
		return "", engine.ErrNoSuchGroup.Because("its replica has not started")
	}
	g, err := r.running()
	if err != nil {
		return "", err
	}
	return g.TrySizedBackup(ctx, archive, archive.Size())
}

// TryBackup implements peerpb.PeerServer.
func (s *peerService) TryBackup(stream grpc.ClientStreamingServer[peerpb.TrialChunk, peerpb.TrialOutcome]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	archive := &peer.ChunkReader{Next: func() (*peerpb.Chunk, error) {
		next, err := stream.Recv()
		return &peerpb.Chunk{Data: next.GetData()}, err
	}}
	failure, err := replyWith(s, first.Group, func(g *replica.Group) (string, error) {
		return g.TrySizedBackup(stream.Context(), archive, first.Size)
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&peerpb.TrialOutcome{Failure: failure})
}

// ReportUnloadable sets [service.NodeInfo].Unloadable, which the cluster's health shows as problems.
func (n *Node) ReportUnloadable(groups []service.UnloadableBackup) {
	groups = slices.Clone(groups)
	n.survey.unloadable.Store(&groups)
}

// ReportBackupFailures sets [service.NodeInfo].BackupFailures, which the cluster's health shows as a problem.
func (n *Node) ReportBackupFailures(inARow int) { n.survey.backupFailures.Store(int64(inARow)) }

// ReportPruneFailures sets [service.NodeInfo].PruneFailures, which the cluster's health shows as a problem.
func (n *Node) ReportPruneFailures(inARow int) { n.survey.pruneFailures.Store(int64(inARow)) }

// SetBackupStreak publishes the counts of the node that takes the backups, under a new version.
func (n *Node) SetBackupStreak(s service.BackupStreak) {
	s.Version = max(n.cfg.Now().UnixMilli(), n.survey.knownStreak().Version+1)
	n.survey.backupStreak.Store(&s)
}

// BackupStreak returns the newest streak among the nodes of the system group, and remembers it. Other nodes ask nobody.
func (n *Node) BackupStreak(ctx context.Context) service.BackupStreak {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, id := range memberIDs(n.replicas.membership(n.identity.systemID())) {
		ask[id] = nil
	}
	for _, a := range n.survey.askEach(ctx, ask) {
		if s := a.Info.BackupStreak; s.Version > n.survey.knownStreak().Version {
			n.survey.backupStreak.Store(&s)
		}
	}
	return n.survey.knownStreak()
}

func (sv *survey) knownStreak() service.BackupStreak {
	return *cmp.Or(sv.backupStreak.Load(), &service.BackupStreak{})
}

// ReportBackupSchedule sets [service.NodeInfo].HasBackups. It is a problem if only some nodes have a schedule.
func (n *Node) ReportBackupSchedule(has bool) { n.survey.hasBackups.Store(has) }
