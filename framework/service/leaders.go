package service

import "context"

// LeaderPlacer is for services that can keep a group's leader in one place. *Node
// implements it.
type LeaderPlacer interface {
	// PlaceLeader says where a group's leader should be. As soon as a member in that place
	// is ready, it becomes the leader. Until then, any other member may lead.
	PlaceLeader(ctx context.Context, group string, at LeaderPlace) error
}

// LeaderPlace is a node, by name or id, or a zone, or several zones with commas between them, the best first.
// Empty means the cluster's default (see Sites), and without one anywhere.
type LeaderPlace struct{ Node, Zone string }
