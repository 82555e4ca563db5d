// Package codec has the bytes of a group's log entries, and the fields that all of the replica's formats are made of.
//
// It only turns values into bytes and back. What an entry does is the applier's business, in package replica, and
// the files that hold a whole state are in package statefile.
//
// Invariants:
//   - No input makes it panic, or allocate much more than the input's length.
//   - A byte that a release has written keeps its meaning. A new one needs a feature level.
//
// Read entry.go first: the header before every command. control.go lists the framework's own entries, host.go has
// the record that a durable machine stores, and fields.go the Decoder.
package codec
