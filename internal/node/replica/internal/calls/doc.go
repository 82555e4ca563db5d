// Package calls has the commands that a machine answers later, and wakes those who wait for their ends.
//
// The applier tells the [Table] when a call begins and ends. The table does not decide that, and has no clock: its
// times are the group's. It is safe for concurrent use.
//
// Invariants:
//   - A call ends once. Later ends are ignored.
//   - Only its own session and owner learn how. To others it is unknown.
//   - Ends are kept within [KeptFor] and [KeptBytes].
//
// table.go has all of it.
package calls
