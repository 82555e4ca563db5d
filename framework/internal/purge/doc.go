// Package purge removes from a cluster's nodes what a group's state machine has deleted. The node that gets the request
// takes the steps in order, and each node does its own part:
//
//  1. The leader marks the present state. Each node lists the copies that it would delete, and checks its disk. A dry run
//     ends here.
//  2. The replicas compare their states, and one loads its own on a spare state machine. Idle watches get time to pass
//     the mark. Nothing has changed so far.
//  3. The leader commits an entry that drops older results, and waits for the continuous backup.
//  4. The group begins an era with the same settings, which replaces every log and snapshot.
//  5. One member after the other restarts its state machine, on new files, and deletes its caches and copies. builtin:kv
//     only drops its recent changes. Every node deletes the group's replicas that it has set aside, and overwrites its
//     shared log.
//
// It stores nothing, and never resumes: after an interruption, the next purge begins at step 1.
//
// Invariants:
//   - Nothing is deleted unless the group's state has just been loaded, and no check has found fault with it.
//   - A node deletes only the copies that step 1 has listed.
//   - A purge fails unless every member has found its own directory clean. All else is named in the report.
//
// Read purge.go first. local.go has one node's part.
package purge
