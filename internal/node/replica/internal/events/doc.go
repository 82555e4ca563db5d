// Package events keeps the newest events of a replica's machine, and wakes those who wait for one.
//
// The applier adds to the [Ring], and never waits for a follower. The ring knows positions, but not the replica: the
// caller of [Ring.Next] decides whether the replica may answer, and how long to wait. It is safe for concurrent use.
//
// Invariants:
//   - A follower gets every matching event once and in order, or an error that says that some are gone.
//   - A replay adds nothing that the ring has had.
//   - The cost of an event does not grow with the number of waiters for other topics.
//
// Read ring.go first. waiters.go finds the waiters for a topic, and excerpt.go takes events through a restart.
package events
