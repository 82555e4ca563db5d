// Package faults has the steps that break a simulated cluster's processes, plugins, disks, links and
// clocks.
package faults

import (
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Kinds returns the faults of one run.
func Kinds() []world.Kind {
	return slices.Concat(crashes(), disks(), damage(), hiddenEnds(), links(), halfWorking(), clocks(), switches(), plugins())
}

// Passing returns the faults of processes and links. They lose nothing that was synced, and leave nothing behind when
// their step has ended. So they may strike during any procedure of the operator.
func Passing() []world.Kind {
	all := slices.Concat(crashes(), links())
	return slices.DeleteFunc(all, func(k world.Kind) bool { return k.Early || k.Shortest > plan.Length })
}

// Counters returns the names of what the faults count.
func Counters() []string {
	return slices.Concat(crashCounters(), diskCounters(), damageCounters(), linkCounters(), clockCounters(), switchCounters())
}
