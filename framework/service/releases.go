package service

import "github.com/diarchy/diarchy/framework/engine"

// ReleaseStatus describes the releases that the nodes run, and the feature level that the
// cluster uses.
type ReleaseStatus struct {
	// Level is the cluster's feature level. Newest is the highest level that the release of
	// the answering node works at.
	Level  int `json:"level"`
	Newest int `json:"newest"`
	// Held lists the reasons why Level cannot rise; empty if there are none.
	Held []string `json:"held"`
	// Behind lists the groups that have not reached Level yet.
	Behind []string      `json:"behind"`
	Nodes  []NodeRelease `json:"nodes"`
}

// NodeRelease is the release of one node.
type NodeRelease struct {
	ID        engine.NodeID `json:"id"`
	Name      string        `json:"name"`
	Version   string        `json:"version"`
	Reachable bool          `json:"reachable"`
	// Level is the highest feature level that the release works at; 0 if unknown.
	Level int `json:"level"`
	// NeededBy are the groups that would lose their quorum if the node stopped now.
	NeededBy []string `json:"needed_by"`
}
