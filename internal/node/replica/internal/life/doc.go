// Package life is the state machine of a replica's machine: whether it starts, replays, runs, is halted or is down, and
// whether what it has executed can be trusted.
//
// A [State] takes events, and answers whether the replica may answer a request, lead, or capture its state. It alone sets
// a phase, and each fact that these answers depend on is stored here and nowhere else.
//
// The package only computes. It has no clock, no lock and no machine: the applier in package replica closes and starts
// machines, and says what has happened. DESIGN.md there has the diagram.
//
// Read state.go first, then events.go for the transitions. gate.go has the answers, and status.go what an operator sees.
package life
