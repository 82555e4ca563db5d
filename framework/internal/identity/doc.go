// Package identity knows which cluster a node belongs to, and which feature level its data directory has. Both are
// stored in node.json. It does not talk to other nodes: package discovery finds the cluster, and package metadata
// raises the level.
package identity
