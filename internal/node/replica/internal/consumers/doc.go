// Package consumers has a group's durable consumers, each with its backlog of events.
//
// It has no clock, and knows neither the log nor the state machine: the applier calls it in the order of the log. It
// never refuses an event. Only the leader checks the backlog's size, before the log.
//
// Invariants:
//   - Replicas that have applied the same entries have the same table, whether or not they came through a snapshot.
//   - An event leaves a backlog only by a [Change], or by a restore.
//   - A group's ids only rise, also across the deletion of all consumers.
//
// Read table.go first. consumer.go has the rules for positions, change.go the log entries, queue.go the bytes of a
// backlog, encoding.go those of a snapshot, leases.go the leader's deadlines, and batches.go how it finds an
// event at which a sink fails.
package consumers
