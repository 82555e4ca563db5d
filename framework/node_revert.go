package framework

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/donor"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var (
	_ service.Reverter      = (*Node)(nil)
	_ service.NamedReverter = (*Node)(nil)
)

// Revert implements service.Reverter.
func (n *Node) Revert(ctx context.Context, group string, dryRun bool) (rep service.RevertReport, err error) {
	return n.RevertFrom(ctx, group, "", dryRun)
}

// RevertFrom implements service.NamedReverter.
func (n *Node) RevertFrom(ctx context.Context, group, machine string, dryRun bool) (rep service.RevertReport, err error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return rep, err
	}
	if n.views.Get().State.FeatureLevel() < level.Reverts {
		return rep, engine.ErrUnsupported.Because("a revert needs feature level %d: see 'diarchy upgrade status'", level.Reverts)
	}
	rep, err = route(ctx, n.router, t,
		func(g *replica.Group) (service.RevertReport, error) {
			return n.coordinator.revert(ctx, t.info, g, machine, dryRun)
		},
		func(p *peer.Peer) (service.RevertReport, error) {
			return p.RevertGroupFrom(ctx, t.info.ID, machine, dryRun)
		})
	return rep, n.router.clientError(err)
}

// Revert implements peerpb.PeerServer.
func (s *peerService) Revert(ctx context.Context, q *peerpb.RevertRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		t, err := s.router.target(engine.UUID(q.Group), "")
		if err != nil {
			return nil, err
		}
		return reportReply(s.coordinator.revert(ctx, t.info, g, q.FromMachine, q.DryRun))
	})
}

// revert runs on the leader. It takes the kept state from the first member that has a whole one, beginning with its own.
// Those come last with which a check has found fault. They are not left out, because the upgrade may be what makes all differ.
func (co *coordinator) revert(ctx context.Context, info *service.GroupInfo, g *replica.Group,
	from string, dry bool,
) (service.RevertReport, error) {
	var none service.RevertReport
	s := g.EngineStatus()
	if s.Role != engine.RoleLeader {
		return none, replica.NotLeader(s)
	}
	m, err := g.ConfirmedMachine(ctx)
	if err != nil {
		return none, err
	}
	if from != "" && from != m.Machine {
		return none, engine.ErrConflict.Because("group %q runs %s, not %.200s; nothing was changed",
			info.Name, buildName(m.Machine), buildName(from))
	}
	if m.UpgradedAt == 0 {
		return none, engine.ErrConflict.Because("group %q has never been upgraded, so there is nothing to revert", info.Name)
	}
	rest := slices.DeleteFunc(memberIDs(s.Membership), func(id engine.NodeID) bool { return id == co.cfg.ID })
	sources := append([]engine.NodeID{co.cfg.ID}, rest...)
	donor.SoundFirst(sources, g.Status().Digests)
	var reasons []string
	nodesWith := map[string][]string{} // by reason
	for _, node := range sources {
		kept := keptOn{co, g, info.ID, node, m.UpgradedAt}
		var r replica.Revert
		var hash [32]byte
		err := kept.read(ctx, func(file io.Reader) (err error) {
			r, err = g.PlanRevert(m.Machine, file)
			return err
		})
		if err == nil && from == "" {
			if err := co.checkNoFailedDeploy(ctx, info.Name, r.RevertReport); err != nil {
				return none, err
			}
		}
		if err == nil {
			if err := co.admitEarlier(ctx, info, r.To); err != nil || dry {
				return r.RevertReport, err
			}
			err = kept.read(ctx, func(file io.Reader) (err error) {
				hash, err = r.Stage(ctx, g, file)
				return err
			})
		}
		if err == nil {
			err = co.commitRevert(ctx, info, g, &r, hash)
			return r.RevertReport, err
		}
		if errors.Is(err, engine.ErrNoRoom) { // another member's file is no smaller
			return none, err
		}
		why := engine.AsError(err).Message
		if nodesWith[why] == nil {
			reasons = append(reasons, why)
		}
		nodesWith[why] = append(nodesWith[why], co.views.Get().NodeName(node))
	}
	for i, why := range reasons {
		reasons[i] = fmt.Sprintf("on %s: %s", strings.Join(slices.Sorted(slices.Values(nodesWith[why])), ", "), why)
	}
	return none, engine.ErrConflict.Because("group %q has no state to return to, and goes on with %s (%s). "+
		"A revert goes back one step only, and an upgrade keeps no state of a group without a command or without a disk. "+
		"The file does not move with a replica. "+
		"'diarchy deploy --back BUILD' changes the build alone, and 'diarchy group snapshot restore' loads a backup",
		info.Name, buildName(m.Machine), strings.Join(reasons, "; "))
}

func buildName(machine string) string { return strings.TrimPrefix(machine, service.DeployedPrefix) }

// checkNoFailedDeploy refuses a revert whose caller may mean a deploy that has changed nothing.
func (co *coordinator) checkNoFailedDeploy(ctx context.Context, group string, r service.RevertReport) error {
	co.catalogue.fetch(ctx) // the deploy may have failed a moment ago
	s := co.views.Get().State
	running := s.Program(group, r.From)
	for _, p := range slices.Backward(s.ProgramsOf(group)) {
		isLater := p.Sent >= r.Saved.Unix()
		if running != nil { // the catalogue's order needs no clock
			isLater = p.Changed > running.Changed
		}
		if isLater && p.Until == 0 {
			return engine.ErrConflict.Because("the last build that was sent to group %q, %s, never ran, so it needs no revert; "+
				"nothing was changed. To undo the deploy before it and discard all commands since %s, add --from %s",
				group, buildName(p.Machine), r.Saved.UTC().Format(time.RFC3339), buildName(r.From))
		}
	}
	return nil
}

// admitEarlier refuses a deployed program that the cluster no longer has, or no longer trusts.
func (co *coordinator) admitEarlier(ctx context.Context, info *service.GroupInfo, machine string) error {
	if err := co.catalogue.checkDeployed(ctx, info.Name, machine); err != nil {
		return err
	}
	if err := co.depot.admit(ctx, info.ID, machine); err != nil {
		return refusedUpgrade(co.cfg.Name, err)
	}
	return nil
}

func (co *coordinator) commitRevert(ctx context.Context, info *service.GroupInfo, g *replica.Group,
	r *replica.Revert, hash [32]byte,
) error {
	if err := co.tellDeployed(ctx, info, g); err != nil {
		return err
	}
	q := &peerpb.StageRequest{Group: info.ID[:], Hash: hash[:], Machine: r.To}
	var err error
	if r.NotTried, err = co.stageOnMembers(ctx, g, q, r.NotTried); err != nil {
		return err
	}
	if err := r.Commit(ctx, g, hash); err != nil {
		return err
	}
	if r.Kept != "" {
		r.Kept = co.cfg.Name + ":" + r.Kept
	}
	co.catalogue.tellUpgrade(ctx, info, g.Status().Machine)
	return nil
}

// keptOn is one member's backup of the state from before an upgrade.
type keptOn struct {
	co      *coordinator
	own     *replica.Group
	group   engine.UUID
	node    engine.NodeID
	upgrade engine.Position
}

// read passes the file to a function, which need not read it all.
func (k keptOn) read(ctx context.Context, use func(io.Reader) error) error {
	if k.node == k.co.cfg.ID {
		f, err := k.own.OpenKept(k.upgrade)
		if err != nil {
			return err
		}
		defer f.Close()
		return use(f)
	}
	p, err := k.co.others.Peers.Get(k.node)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	fetched := make(chan error, 1)
	go func() {
		_, err := p.FetchBackup(ctx, &peerpb.BackupRequest{Group: k.group[:], KeptAt: uint64(k.upgrade)}, &peer.ArchiveWriter{W: w})
		fetched <- err
		_ = w.CloseWithError(err)
	}()
	err = use(r)
	select {
	case cause := <-fetched: // it has come first
		if err != nil && cause != nil {
			return cause
		}
	default:
		cancel()
		_ = r.Close()
		<-fetched
	}
	return err
}

// sendKept answers a request for a kept state. Any member may.
func (s *peerService) sendKept(q *peerpb.BackupRequest, send func(*peerpb.Chunk) error) error {
	return s.with(q.Group, func(g *replica.Group) error {
		f, err := g.OpenKept(engine.Position(q.KeptAt))
		if err != nil {
			return err
		}
		defer f.Close()
		if _, err := io.CopyBuffer(peer.OnlyWriter{Writer: peer.ChunkWriter(send)}, f, make([]byte, peer.ChunkBytes)); err != nil {
			return err
		}
		return send(&peerpb.Chunk{Report: []byte("{}")})
	})
}
