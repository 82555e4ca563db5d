package planted

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Owners returns faults of the engine vsr that take Bob for Ann. They begin at plan.BeforeStart.
func Owners() []world.Kind {
	return []world.Kind{confusing("bob's commands are ann's", engine.KindCommand), confusing("bob's sessions are ann's", engine.KindControl)}
}

type confusingProposer struct {
	engine.Engine
	kind engine.Kind
}

func (e confusingProposer) Propose(batch []engine.Proposal) {
	owner := func(name string) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(service.OwnerOf(name))) }
	for i, p := range batch {
		if p.Kind == e.kind {
			batch[i].Data = bytes.Replace(p.Data, owner("bob"), owner("ann"), 1)
		}
	}
	e.Engine.Propose(batch)
}

func confusing(name string, kind engine.Kind) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		driver := w.Drivers["vsr"]
		sound := driver.New
		driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := sound(ctx, c)
			return confusingProposer{e, kind}, err
		}
		w.Drivers["vsr"] = driver
	}}
}
