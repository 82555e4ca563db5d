package service

// LeaderPlace is a node, by name or id, or a zone, or several zones with commas between them, the best first.
// Empty means the cluster's default (see Service.SetLeaderZones), and without one anywhere.
type LeaderPlace struct{ Node, Zone string }
