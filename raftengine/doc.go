// Package raftengine implements engine.Engine with hashicorp/raft. The library is not patched,
// but the package is much more than an adapter. It mends faults of the library, has its own log
// store and repairs it from other replicas, lets the leader send entries that it has not synced yet,
// answers heartbeats for idle followers and steers the library's timers. docs/internals/raft-additions.md lists every
// addition with its reason. Option stock turns off all that are not mends (stock.go). The package
// runs no state machine, keeps no sessions and does not interpret commands.
//
// Audience: programs that assemble a node from its parts. Others only name the engine "raft".
//
// Read engine.go first: the parts of a replica, and how it starts and stops. Then propose.go
// and pending.go (how each proposal gets exactly one outcome), fsm.go (how committed entries
// reach the host), read.go, snapshot.go, transport.go (what a replica sends), admit.go and install.go (what it
// accepts) and store.go. succeed.go, turns.go and reach.go replace a leader sooner than raft would, and election.go
// gives elections the time that slow disks need.
// The additions that stand by themselves are packages in internal: journallog
// (the default log store), oldstore (raft-wal and raft-boltdb), snapstore (snapshots), repair
// (damaged entries, and the votes of a replica that has lost some), candidacy (candidates that raft would
// refuse), idle (heartbeats and timers), followerread (reads at followers) and traced (engine.Config.Trace).
//
// # What it uses of raft, and what it does not
//
//   - It does not wait for the futures of ApplyLog. The log store sees which index a proposal
//     got (pending.go), and the FSM sees whether the entry was committed. So a command
//     costs no extra goroutine, channel or wake-up, and a future that raft leaves unanswered at
//     shutdown blocks nobody.
//   - raft takes no snapshots: its triggers are off, and FSM.Snapshot returns an error. The
//     framework decides when to take one. Engine.Snapshot writes into raft's SnapshotStore and
//     truncates the log itself. snapshot.go explains why this is safe.
//   - VerifyLeader is called only to send heartbeats at once. Its result also counts answers to
//     heartbeats that were sent before the call. So read.go itself counts the answers to
//     heartbeats that were sent after the call, and normally sends its own.
//   - LeadershipTransfer is not used, since it can make a replica refuse all proposals for good.
//     Engine.Transfer waits for the successor itself, and sends it a TimeoutNow (membership.go).
//   - RecoverCluster is not used, since it needs a state machine. The log store always tells raft
//     that it is monotonic (raftLog.IsMonotonic).
//
// Entries of type LogCommand are told apart by their Extensions: none for a command, {1} for a
// control entry, {2} for a marker of this engine, {3} for an entry with several commands and
// control entries (packed.go). A new leader writes a marker after raft's no-op, since raft
// hides no-ops from the FSM. When the marker is committed, every replica can announce the
// positions up to it, and the leader knows that an entry of its own term is committed and that
// raft accepts proposals.
//
// # Metrics
//
// raft's own metrics go to a process-wide sink, without a group label; exporting them is up to
// the program. The sink is that of armon/go-metrics. With the build tag hashicorpmetrics, or after
// raft v1.7, it is that of hashicorp/go-metrics. The engine registers metrics of its group on
// engine.Config.Metrics (metrics.go).
package raftengine
