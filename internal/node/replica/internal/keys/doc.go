// Package keys has the table of a group's idempotency keys, by which a command is executed once, whoever repeats it.
//
// It has no clock, and knows neither the log nor the state machine: the applier calls it in the order of the log.
// It never refuses a key. Only the leader asks [Table.HasRoom], before the log, so no verdict depends on how a
// replica has divided the log into batches.
//
// Invariants:
//   - Replicas that have applied the same entries hold the same keys, whether or not they came through a snapshot.
//   - A key leaves the table only when its retention has passed. Most of an outage does not count (outage.go).
//   - Long results may be dropped at any time. A key's [Outcome] is never dropped.
//
// Read table.go first. block.go has the bytes, which are the same in memory and in a snapshot, and result.go what is
// kept of a result.
package keys
