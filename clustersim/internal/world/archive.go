package world

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// The steps that need a continuous backup. The nodes keep one in the runs that have any of them.
const (
	RewindKind       = "restore to a command"
	ClusterImageKind = "the cluster is put back to an image"
	ClusterCopyKind  = "a copy of the cluster starts"
)

// Forks reports whether a step gives the cluster a second past.
func Forks(s plan.Step) bool { return s.Kind == ClusterImageKind || s.Kind == ClusterCopyKind }

// Archives reports whether the nodes keep a continuous backup.
func (w *World) Archives() bool {
	return slices.ContainsFunc(w.Plan.Steps, func(s plan.Step) bool { return s.Kind == RewindKind || Forks(s) })
}

func (p *Process) withArchive(s *agent.Simulated) *agent.Simulated {
	if w := p.Computer.w; w.Archives() {
		r, store := plan.Rand(w.Plan.Seed, "archive"), w.Store
		if p.past == ledger.SecondPast {
			store = w.SecondStore
		}
		s.Archive, s.ArchivePace = store.While(p.Alive), archive.Pace{
			Every: plan.OneOf(r, 300*time.Millisecond, time.Second), PieceBytes: plan.OneOf(r, 1<<10, 64<<10),
			LogBytes: plan.OneOf[int64](r, 16<<10, 1<<20), Pieces: 24,
			Spool: replica.SpoolLimits{SegmentBytes: plan.OneOf(r, 1<<10, 16<<10), Bytes: plan.OneOf(r, 16<<10, 256<<10)},
		}
	}
	return s
}
