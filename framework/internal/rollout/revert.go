package rollout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Revert runs on the leader. It takes the kept state from the first member that has a whole one, beginning with its own.
// Those come last with which a check has found fault. They are not left out, because the upgrade may be what makes all differ.
func (co *Coordinator) Revert(ctx context.Context, info *service.GroupInfo, g *replica.Group, o service.RevertOptions) (service.RevertReport, error) {
	var none service.RevertReport
	s := g.EngineStatus()
	if s.Role != engine.RoleLeader {
		return none, replica.NotLeader(s)
	}
	m, err := g.ConfirmedMachine(ctx)
	if err != nil {
		return none, err
	}
	if err := checkFrom(info.Name, m, o); err != nil {
		return none, err
	}
	rest := slices.DeleteFunc(peercalls.MemberIDs(s.Membership), func(id engine.NodeID) bool { return id == co.cfg.ID })
	sources := append([]engine.NodeID{co.cfg.ID}, rest...)
	donor.SoundFirst(sources, g.Status().Digests)
	var reasons []string
	nodesWith := map[string][]string{} // by reason
	for _, node := range sources {
		kept := preUpgradeBackup{co, g, info.ID, node, m.UpgradedAt}
		var r replica.Revert
		var hash [32]byte
		err := kept.read(ctx, func(file io.Reader) (err error) {
			r, err = g.PlanRevert(m.Machine, file)
			return err
		})
		if err == nil && o.From == "" {
			if err := co.checkNoFailedDeploy(ctx, info.Name, r.RevertReport); err != nil {
				return none, err
			}
		}
		if err == nil {
			if err := co.admitEarlier(ctx, info, r.To); err != nil || o.DryRun {
				return r.RevertReport, err
			}
			err = kept.read(ctx, func(file io.Reader) (err error) {
				hash, err = r.Stage(ctx, g, file)
				return err
			})
		}
		if err == nil {
			r.AcceptLoss = o.AcceptLoss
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
		nodesWith[why] = append(nodesWith[why], co.cfg.Views.Get().NodeName(node))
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

// checkFrom refuses a revert that does not name the group's last upgrade.
func checkFrom(group string, m service.MachineStatus, o service.RevertOptions) error {
	switch {
	case o.From != "" && strings.HasPrefix(m.Machine, o.From+"+"):
		return engine.ErrConflict.Because("name the build with its checksum, because a version can have several: group %q runs %s; nothing was changed", group, buildName(m.Machine))
	case o.From != "" && o.From != m.Machine:
		return engine.ErrConflict.Because("group %q runs %s, not %.200s; nothing was changed", group, buildName(m.Machine), buildName(o.From))
	case m.UpgradedAt == 0:
		return engine.ErrConflict.Because("group %q has never been upgraded, so there is nothing to revert", group)
	case o.From == "" && !o.DryRun: // after a deploy that has failed, it would undo the one before
		return engine.ErrInvalid.Because("a revert must name the build to leave, with --from (API: from_machine); nothing was changed. "+
			"Group %q runs %s", group, buildName(m.Machine))
	}
	return nil
}

func buildName(machine string) string { return strings.TrimPrefix(machine, service.DeployedPrefix) }

// checkNoFailedDeploy refuses a dry run whose caller may mean a deploy that has changed nothing.
func (co *Coordinator) checkNoFailedDeploy(ctx context.Context, group string, r service.RevertReport) error {
	co.cfg.Catalogue.Fetch(ctx) // the deploy may have failed a moment ago
	s := co.cfg.Views.Get().State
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

// admitEarlier refuses a deployed build that the cluster no longer has, or no longer trusts.
func (co *Coordinator) admitEarlier(ctx context.Context, info *service.GroupInfo, machine string) error {
	if err := co.cfg.Catalogue.CheckDeployed(ctx, info.Name, machine); err != nil {
		return err
	}
	if err := co.cfg.Builds.Admit(ctx, info.ID, machine); err != nil {
		return refusedUpgrade(co.cfg.Name, err)
	}
	return nil
}

func (co *Coordinator) commitRevert(ctx context.Context, info *service.GroupInfo, g *replica.Group,
	r *replica.Revert, hash [32]byte,
) error {
	if err := co.recordDeployed(ctx, info, g); err != nil {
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
	r.Kept = co.withNodeName(r.Kept)
	co.cfg.Catalogue.RecordUpgrade(ctx, info, g.Status().Machine)
	return nil
}

// preUpgradeBackup is one member's backup of the state from before an upgrade.
type preUpgradeBackup struct {
	co      *Coordinator
	own     *replica.Group
	group   engine.UUID
	node    engine.NodeID
	upgrade engine.Position
}

// read passes the file to a function, which need not read it all.
func (k preUpgradeBackup) read(ctx context.Context, use func(io.Reader) error) error {
	if k.node == k.co.cfg.ID {
		f, err := k.own.OpenKept(k.upgrade)
		if err != nil {
			return err
		}
		defer f.Close()
		return use(f)
	}
	p, err := k.co.cfg.Others.Peers.Get(k.node)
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
