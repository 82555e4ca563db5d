// Package pending tracks the proposals whose callers wait for a result, and limits their number and size.
//
// Each waiter is removed exactly once: the applier completes it, the engine fails it, or its caller abandons it. Commands
// that still wait for admission are not here, but in package admission.
//
// Read table.go first.
package pending
