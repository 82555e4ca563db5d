// Package streamnet carries all connections between nodes over one port. It listens and
// dials, identifies the other node in a handshake, and hands each connection to the
// engine or service that it is for. It implements engine.Streams for real nodes.
//
// The package does not know what is sent on a connection. Read streamnet.go first, then
// handshake.go. audit.go finds connections that have died without an error.
// faults.go cuts and delays connections for tests.
package streamnet
