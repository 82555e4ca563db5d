package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
)

// The faults for the checks of the continuous backup.
const (
	StoreNeverComes = "the store never comes"
	PlaysInVain     = "a played state is empty"
	ForkMissesPlace = "the second past never reaches the place"
	ForkStartsEmpty = "the second past stores empty states"
)

// Rewinds returns those faults.
func Rewinds() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: StoreNeverComes}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) { w.Store.Leave() }},
		{Kind: plan.Kind{Name: PlaysInVain}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine {
				empty, _ := m.Snapshot(context.Background())
				return emptySnapshots{m, empty}
			})
		}},
		{Kind: plan.Kind{Name: ForkMissesPlace}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.SecondStore = memstore.New()
		}},
		{Kind: plan.Kind{Name: ForkStartsEmpty}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine {
				if m.Past == ledger.FirstPast {
					return m
				}
				empty, _ := m.Snapshot(context.Background())
				return emptySnapshots{m, empty}
			})
		}},
	}
}
