// Package applyqueue passes work to a replica's applier: committed entries from the engine, and jobs from other
// goroutines. A job is a function that the applier runs between two batches, with access to its own state.
//
// The engine never waits. Entries over the byte limit (QueueLimits.RingBytes) are dropped, and the applier reads them
// from the engine's log instead. The package executes nothing, and does not read the log.
package applyqueue
