package archive

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A Site is a Cluster that can tell which of its nodes answer.
type Site interface {
	Cluster
	ClusterHealth(ctx context.Context) (service.ClusterHealth, error)
}

// IsOldSite reports whether the archive shows a take-over from a cluster whose standby does not answer. That is no proof,
// because a drill on clones leaves the same trace. But a standby that answers would tell the cluster of a real one.
func (a Archive) IsOldSite(ctx context.Context, c Site) (bool, error) {
	system, err := c.GroupStatus(ctx, service.SystemGroup)
	if err != nil {
		return false, err
	}
	return a.isOldSite(ctx, c, &system)
}

func (a Archive) isOldSite(ctx context.Context, c Site, system *service.GroupStatus) (bool, error) {
	if !slices.ContainsFunc(system.Replicas, isAway) {
		return false, nil
	}
	all, err := a.Lines(ctx)
	if err != nil {
		return false, err
	}
	if overtaken, err := a.isOvertaken(ctx, all, system); err != nil || !overtaken {
		return false, err
	}
	h, err := c.ClusterHealth(ctx)
	return err == nil && StandbyIsSilent(&h), err
}

func isAway(r service.ReplicaStatus) bool { return !r.Reachable }

// StandbyIsSilent reports whether most nodes of the standby are unreachable. A few may be on this side of the cut.
func StandbyIsSilent(h *service.ClusterHealth) bool {
	all, silent := 0, 0
	for _, n := range h.Nodes {
		if h.Standby != nil && slices.Contains(h.Standby.Zones, n.Zone) {
			if all++; !n.Reachable {
				silent++
			}
		}
	}
	return 2*silent > all
}

// watchForTakeOver tells the node that leads the system group whether it is the old site. A store that fails changes no finding.
func (w *Writer) watchForTakeOver(ctx context.Context) {
	defer w.Node.ReportTakenOver(false)
	for pause := w.Pace.Every; notify.Sleep(ctx, pause); {
		pause = w.Pace.Every
		if own, err := w.Node.LocalStatus(service.SystemGroup); err != nil || own.Role != engine.RoleLeader.String() {
			w.Node.ReportTakenOver(false)
			continue
		}
		system, err := w.Node.GroupStatus(ctx, service.SystemGroup)
		switch a := w.admission.Load(); {
		case err != nil:
		case system.Health.Standby == nil || !slices.ContainsFunc(system.Replicas, isAway):
			w.Node.ReportTakenOver(false)
		case a.Store != nil:
			pause /= 2 // every write until an operator acts may be lost
			if is, err := a.isOldSite(ctx, w.Node, &system); err == nil {
				w.Node.ReportTakenOver(is)
			}
		}
	}
}
