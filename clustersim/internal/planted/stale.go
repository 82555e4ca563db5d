package planted

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// The steps of Stale.
const (
	// LogsSeemEmpty makes a replica count as caught up as soon as it knows a leader. It begins at plan.BeforeStart.
	LogsSeemEmpty = "leaders say that their logs are empty"
	// SlowReturn keeps n1 down, and then lets it catch up with a slow state machine.
	SlowReturn = "n1 returns and is slow"
)

// Stale returns a fault that the check of stale reads must notice, and the step that brings it out.
func Stale() []world.Kind {
	return []world.Kind{
		wrappingVSR(LogsSeemEmpty, func(e engine.Engine, _ engine.Host) engine.Engine { return emptyLog{e} }),
		{Kind: plan.Kind{Name: SlowReturn}, Do: func(ctx context.Context, w *world.World, _ *rand.Rand) {
			n1 := w.Computers[0]
			release := n1.Hold()
			n1.Kill()
			<-ctx.Done()
			n1.PluginLag.Add(int64(300 * time.Millisecond))
			release()
			time.Sleep(3 * time.Second)
			n1.PluginLag.Store(0)
		}},
	}
}

type emptyLog struct{ engine.Engine }

func (e emptyLog) Status() engine.Status {
	s := e.Engine.Status()
	if s.Role == engine.RoleLeader {
		s.Last = 0
	}
	return s
}
