// Package sessions has the table of a group's sessions, by which a command that is sent twice is executed once.
//
// The [Table] gives each committed command a [Verdict], keeps results for retries, and decides whose session makes
// room for a new one. It has no clock and no lock, and knows neither the log nor the machine: the applier calls it in
// the order of the log. Timeouts are measured in package leases.
//
// Invariants:
//   - Replicas that have applied the same entries hold equal tables, whether or not they came through a snapshot.
//   - Kept results are the exception. They may be dropped at any time, so no verdict and no eviction depends on them.
//   - A command of a session that has left the table is refused.
//
// Read table.go first. owners.go chooses what is evicted, results.go limits the results, and encoding.go has the
// table's bytes in a snapshot.
package sessions
