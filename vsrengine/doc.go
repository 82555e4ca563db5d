// Package vsrengine runs the Viewstamped Replication core (package vsr) on a real
// disk, network and clock, behind the interface engine.Engine. The core makes all protocol
// decisions. This package carries out the core's output in the required order, and reports
// to the core which writes, messages and ticks have happened.
//
// Audience: programs that assemble a node from its parts. Others only name the engine "vsr".
//
// Read driver.go first: one loop owns the core and carries out its output. Then:
//   - loop.go: how input reaches the loop
//   - engine.go: start and stop
//   - propose.go, pending.go: how proposals become batches, and how each proposal gets
//     exactly one outcome
//   - applied.go: the entries that the host can read again
//   - hub.go, lane.go, connect.go, reader.go: two lanes to each peer, shared by all groups of a
//     node. One lane is for control messages, and the other is for bulk data.
//   - hello.go: which peers are trusted
//   - clock.go, rest.go, wakequeue.go: ticks, and idle groups that need none
//   - snapshot.go, membership.go, recover.go, trace.go
//
// # Words
//
// The framework's Position is the core's Position: the running count of commands. An op
// is a batch, and op numbers never leave this package. A Term is a View. The leader is
// the primary of a view that has begun, as long as a quorum answers the primary.
//
// # Goroutines
//
// Each replica has four goroutines: one for the loop (loop.go), and the writer, the janitor and
// the scrubber of its journal. All groups of a node share a ticker, an acceptor for each
// kind of connection (engine.Plane), a reader for each connection and a writer for
// each lane. No command or message starts a goroutine. But if the host
// has fallen behind, a temporary goroutine reads the entries that it needs from the journal
// (driver.go).
package vsrengine
