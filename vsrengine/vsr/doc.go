// Package vsr implements the Viewstamped Replication protocol without any I/O: inputs
// in, outputs out.
//
// Audience: those who study or work on the protocol, or drive it with I/O of their own.
//
// A [Replica] is one member of one group. Its owner reports each event to it: a message
// arrived, a tick passed, a batch was proposed, a write became durable. Then the owner
// takes the [Output] and carries it out. The package has no clock, goroutine, lock, I/O
// or map. Its only randomness is a seeded generator for jitter, so the same inputs give
// the same outputs, byte for byte. Package vsrengine runs it on real disks, sockets and
// clocks; internal/lab/vsrsim simulates whole clusters.
//
// The package agrees on an order of batches and does nothing else. It keeps no client
// table (the framework's applier does), never looks into a batch, and never calls the
// replicated state machine.
//
// The protocol's words are those of the paper (Liskov and Cowling, Viewstamped
// Replication Revisited, 2012): view, op, primary, backup, Prepare, PrepareOK,
// StartViewChange, DoViewChange, StartView. References such as D5 or A17 name decisions
// and scenarios in vsrengine/DESIGN.md.
//
// Read output.go first: it says what comes out and in which order to carry it out. Then
// read message.go, replica.go (the state and its invariants) and handlers.go (the
// protocol on one page). The parts of the protocol are in normal.go, viewchange.go,
// candidate.go, repair.go, install.go, recovery.go, reconfig.go, read.go and
// handover.go.
package vsr
