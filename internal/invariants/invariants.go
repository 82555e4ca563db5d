// Package invariants switches on the assertions that are too costly for a node in production, because they walk
// whole tables after each batch. Tests and the simulated cluster switch them on; nothing else does.
package invariants

import (
	"os"
	"slices"
	"strings"
	"sync/atomic"
)

var enabled atomic.Bool

// Enable switches the assertions on, for the rest of the process.
func Enable() { enabled.Store(true) }

// EnableForTests is Enable for the init function of a test program. It does nothing if that runs benchmarks, which
// must not measure the assertions.
func EnableForTests() {
	if !slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.bench") }) {
		Enable()
	}
}

// Enabled reports whether the assertions are on.
func Enabled() bool { return enabled.Load() }
