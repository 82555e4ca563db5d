// Package gossip is what a node concludes from gossip: which nodes are gone, which may get replicas,
// which are joining, and which have been away for long enough to be replaced.
//
// It speaks no protocol. Package discovery does, and the program hands its results in as functions.
// A node may run without gossip: it then knows no members, and counts no node as gone.
//
// Invariants:
//   - Listener.Gone takes no lock and calls nothing, because engines ask it often;
//   - a Roster is a value for one moment, and its methods are pure.
//
// Read listener.go first, then roster.go.
package gossip
