package planted

import (
	"context"
	"math/rand/v2"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/storage/memfs"
)

// Copies returns faults that the checks of copied nodes must notice.
func Copies() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "no node makes a mark"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			for _, c := range w.Computers {
				c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
					if op.Kind == memfs.Sync && strings.Contains(op.Name, "lineage.json") {
						return syscall.EIO
					}
					return nil
				})
			}
		}},
		{Kind: plan.Kind{Name: "a crash loses the marks"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			c := w.Computers[0]
			defer c.Hold()()
			c.Kill()
			for _, file := range []string{"/lineage.json", "/lineage.json.copy"} {
				if err := c.Disk.FS().Remove(world.DataDir + file); err != nil {
					panic(err)
				}
			}
		}},
	}
}
