// Package invariants switches on the assertions that are too costly for a node in production, because they walk
// whole tables after each batch. Tests and the simulated cluster switch them on; nothing else does.
package invariants

import "sync/atomic"

var enabled atomic.Bool

// Enable switches the assertions on, for the rest of the process.
func Enable() { enabled.Store(true) }

// Enabled reports whether Enable was called.
func Enabled() bool { return enabled.Load() }
