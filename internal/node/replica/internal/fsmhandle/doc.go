// Package fsmhandle shares a replica's state machine between the applier, which owns it, and the goroutines that query it
// or report on it.
//
// A [Handle] publishes the state machine's life, counts the queries that are in progress, and times the applier's current
// call. It makes no decisions: package life says who may query, and the applier starts and closes state machines.
//
// Read handle.go first, then queries.go.
package fsmhandle
