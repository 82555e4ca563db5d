// Package builds manages the deployed builds of state machines on a node. It verifies their signatures, distributes
// them to the other nodes, starts them, and deletes those that are no longer needed. Package programs has their format
// and the local store. Package rollout switches a group to a new build.
//
// Read registry.go first, then publish.go and verify.go.
package builds
