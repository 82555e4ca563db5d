package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// The faults that the checks of a state that rots must notice.
const (
	NothingIsChecked = "no machine takes part in checks"
	HashesDiffer     = "equal states have different hashes"
)

// Rots returns those faults. They begin at plan.BeforeStart.
func Rots() []world.Kind {
	changing := func(name string, change func(node string, m *ledger.Machine)) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			sound := w.Machines
			w.Machines = func(p *world.Process, group, machine string) (fsm.Factory, error) {
				factory, err := sound(p, group, machine)
				return func(ctx context.Context) (fsm.Machine, error) {
					m, err := factory(ctx)
					change(p.Computer.Name, m.(*ledger.Machine))
					return m, err
				}, err
			}
		}}
	}
	return []world.Kind{
		changing(NothingIsChecked, func(_ string, m *ledger.Machine) { m.Checks = ledger.Checks{} }),
		changing(HashesDiffer, func(node string, m *ledger.Machine) {
			if node == "n2" {
				m.LetRot(ledger.RotInState)
			}
		}),
	}
}
