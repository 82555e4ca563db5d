// Package rollcall asks the other nodes what no quorum of a group can tell: whether this node's clock
// is right, and whether a group was recovered without it.
//
// A node acknowledges nothing until the others have answered, or have had their time. That holds after
// its start, and after each leap of its clock, which means that the clock was set or the process was
// paused. Elections and replication go on meanwhile. Afterwards the node keeps asking those that it shares
// groups with, and a bounded number of others. It asks all again when it learns of a recovery, or a clock has moved.
//
// It stops no replica and sets no clock. Replicas ask it before they acknowledge, and health.Clocks
// has the rule by which clocks are compared. A leader holds its own clock to a narrower bound, by the same rule.
//
// Invariants:
//   - Caller.Witness takes no lock and Caller.ClusterTime calls no other node, because requests ask them;
//   - no answer outlives a leap of the clock;
//   - what a node says of recoveries is in force before its answer counts.
//
// Read caller.go first. roll.go decides whom to greet and how long to wait, and recoveries.go keeps
// what the others have said. split.go is about those that have left the cluster.
package rollcall
