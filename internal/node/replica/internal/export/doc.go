// Package export writes a replica's snapshot and log to files: at once for an export (exporter.go), or piece by piece for
// the continuous backup (feed.go). A [Joiner] makes one export of such pieces, and history.go tells whether a point of a
// backup is in a replica's history.
//
// Entries are written as the engine has them. That needs neither the applier nor the state machine, so it delays no command,
// and works while they hang. A playback later finds out which entries are retries, as every replica does.
//
// Package statefile has the format. Package replica decides whether a replica may give out its state.
//
// Read exporter.go first.
package export
