package planted

import (
	"context"
	"io/fs"
	"math/rand/v2"
	"syscall"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// Throws returns faults that the checks of a group that skips must notice. They begin at plan.BeforeStart.
func Throws() []world.Kind {
	// handling gives each machine a function that runs before its own handler.
	handling := func(name string, first func(m *world.Brittle, n int) (done bool)) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.SpoilBrittle = func(m *world.Brittle) {
				sound := m.Handle
				m.Handle = func(e fsm.Entry, n int) (int, error) {
					if first(m, n) {
						return n, nil
					}
					return sound(e, n)
				}
			}
		}}
	}
	return []world.Kind{
		handling("a command that throws leaves its effect", func(m *world.Brittle, n int) bool {
			if n < 0 {
				m.Add(n)
			}
			return n < 0
		}),
		handling("the other commands are executed twice", func(m *world.Brittle, n int) bool {
			if n > 0 {
				m.Add(n)
			}
			return false
		}),
		handling("a command throws for lack of disk", func(_ *world.Brittle, n int) bool {
			if n < 0 {
				panic(&fs.PathError{Op: "write", Err: syscall.EIO})
			}
			return false
		}),
	}
}
