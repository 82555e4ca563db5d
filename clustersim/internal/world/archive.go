package world

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/app/archive"
)

// RewindKind is the step that restores from the continuous backup. The nodes keep one in the runs that have it.
const RewindKind = "restore to a command"

// Archives reports whether the nodes keep a continuous backup.
func (w *World) Archives() bool {
	return slices.ContainsFunc(w.Plan.Steps, func(s plan.Step) bool { return s.Kind == RewindKind })
}

func (p *Process) withArchive(s *agent.Simulated) *agent.Simulated {
	if w := p.Computer.w; w.Archives() {
		r := plan.Rand(w.Plan.Seed, "archive")
		s.Archive, s.ArchivePace = w.Store.While(p.Alive), archive.Pace{
			Every: plan.OneOf(r, 300*time.Millisecond, time.Second), PieceBytes: plan.OneOf(r, 1<<10, 64<<10),
			LogBytes: plan.OneOf[int64](r, 16<<10, 1<<20), Pieces: 24,
			Spool: replica.SpoolLimits{SegmentBytes: plan.OneOf(r, 1<<10, 16<<10), Bytes: plan.OneOf(r, 16<<10, 256<<10)},
		}
	}
	return s
}
