// Package rollout coordinates the operations that replace a group's build or state on all members: upgrades, reverts,
// restores and rebuilds. It runs on the leader's node, and has the members verify the change before the group commits
// it. Package replica has each replica's own part.
//
// Read coordinator.go first, then the file of the operation.
package rollout
