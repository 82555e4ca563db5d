// Package peercalls is a node's short calls to the other nodes, and its memory of what they have answered.
//
// It does not decide whom to ask or when, and forwards no commands or reads: package framework does
// that. Package peer has the connections.
//
// Invariants:
//   - every status that Nodes receives is noted in Heard, whoever has asked for it;
//   - a status counts only if it comes from the node that it describes;
//   - Heard does not outgrow the cluster, and a replica's status expires there.
//
// Read nodes.go first, then heard.go.
package peercalls
