package planted

import (
	"context"
	"io"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// The faults of Age.
const (
	StoresNoSnapshot = "vsr stores no snapshot"
	RetainsNothing   = "vsr keeps only two snapshots"
)

// Age returns faults that the checks of slow commands must notice. They begin at plan.BeforeStart.
func Age() (kinds []world.Kind) {
	for _, name := range []string{StoresNoSnapshot, RetainsNothing} {
		kinds = append(kinds, world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			driver := w.Drivers["vsr"]
			sound := driver.New
			driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
				c.Retain = nil
				e, err := sound(ctx, c)
				if err == nil && name == StoresNoSnapshot {
					e = withoutSnapshots{e}
				}
				return e, err
			}
			w.Drivers["vsr"] = driver
		}})
	}
	return kinds
}

type withoutSnapshots struct{ engine.Engine }

func (withoutSnapshots) Snapshot(context.Context, engine.Position, io.WriterTo) error { return nil }
