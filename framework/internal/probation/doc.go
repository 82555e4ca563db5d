// Package probation remembers which nodes keep failing, so that they are not offered a leadership just to lose it again.
//
// It sends nothing. A leader sees the outages of the other voters anyway: one falls silent while a quorum answers, or
// has lost the leadership without handing it over. A node tells what it knows in its status, and merges what the
// others tell into its own records. health.Outages has the rules.
//
// It has no say in elections, in an operator's transfer, or in the choice of an unfit leader's successor.
//
// Invariants:
//   - a node that hears no quorum blames nobody, because the outage may be its own;
//   - an outage is shared only when it has ended, because gossip may yet tell that it was an orderly stop. Without
//     gossip nobody can tell, so no outage counts;
//   - records are kept only in memory, and only of the catalogue's nodes.
//
// Read book.go first, then watch.go.
package probation
