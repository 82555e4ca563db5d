// Package faults has the steps that break a simulated cluster's processes, plugins, disks, links and
// clocks.
package faults

import (
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Kinds returns the faults of one run.
func Kinds() []world.Kind {
	return slices.Concat(crashes(), disks(), damage(), links(), halfWorking(), clocks(), switches(), plugins())
}

// Counters returns the names of what the faults count.
func Counters() []string {
	return slices.Concat(crashCounters(), diskCounters(), damageCounters(), linkCounters(), clockCounters(), switchCounters())
}
