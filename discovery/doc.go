// Package discovery finds other nodes by gossip (hashicorp/memberlist). When a new
// cluster forms, it also makes the nodes agree on the cluster's first members.
//
// Audience: programs that assemble a node from its parts. Package diarchy does that for most.
//
// Treat everything learned by gossip as a hint: anybody with the gossip key can claim
// anything. The handshake on the peer port verifies a node's identity, and the
// cluster's own log decides who votes. So the cluster's safety does not depend on
// gossip, with one exception: the first membership of a new cluster. bootstrap.go
// explains how that stays safe.
//
// The package is not a failure detector for engines, and contains no engine and no
// catalogue.
//
// Read pool.go first (the API), then members.go and admit.go (memberlist's callbacks),
// join.go and round.go (the search for other nodes), advertise.go and names.go (which address a node announces),
// address_book.go (the addresses for a restart), departure.go (how a node that left differs from
// one that failed), seal.go (encryption, and how keys change), screen.go (which messages
// may reach memberlist), and bootstrap.go (why two different sets of nodes never both
// form a cluster).
package discovery
