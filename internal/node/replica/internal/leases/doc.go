// Package leases measures the timeouts of sessions, by the clock of the group's leader.
//
// The [Table] says which ends are due, and whether a keep-alive may be confirmed. It ends no session: only an entry in
// the log does. It proposes nothing and asks no quorum either. leases.go in package replica does both, and explains why
// a session can then end late, but never early. The table is safe for concurrent use.
//
// Invariants:
//   - Each new term starts all timeouts anew.
//   - No keep-alive is confirmed while an end that this replica has proposed may still enter the log.
//   - An entry of an unknown kind counts as one that may end every session.
//
// table.go has all of it.
package leases
