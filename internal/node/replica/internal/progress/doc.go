// Package progress tracks how far a replica has applied its log, and lets readers wait for a position or a command.
//
// The applier publishes; any goroutine may read or wait. Progress never goes back, although a restarted state machine
// replays older entries. The package does not say whether the state machine may serve: package life does.
package progress
