// Package tail keeps a replica's newest executed commands in memory, for subscribers and for the trial of a machine.
//
// The [Buffer] is not the log: it has no retries and none of the framework's own entries, and counts by command numbers.
// It wakes nobody, because subscribers wait for the replica's progress. It is safe for concurrent use.
//
// Invariants:
//   - It has the newest commands without a gap, within its limit of bytes.
//   - A replay adds nothing that it has had.
//   - The applier never waits for a subscriber, and no command's data is copied.
//
// buffer.go has all of it.
package tail
