// Package replica is one replica of a group: it joins an engine to a machine. Clients'
// commands are proposed to the engine. Once the engine has committed them, the machine
// executes each command exactly once and in order, even if it crashes in between.
//
// The package does not know nodes, the catalogue, or which engine it has. Only consensus.go
// holds the engine and gets its reports. Every write takes one path, whether it comes in a
// batch (ProposeAsync), alone (Propose), or from the framework itself:
//
//	propose.go    the proposer checks the commands and adds a header to each (package codec)
//	pending.go    the caller's function is registered here
//	(turns)       the entries of a heavy group wait here while the node's other groups have their turn
//	consensus.go  the engine replicates the entries, and announces them once they are committed
//	ring.go       committed entries wait here for the applier
//	applier.go    the group's applier goroutine takes the entries out in batches
//	apply.go      decides from the log alone which commands are executed, executes them, and
//	              calls the callers' functions; portions.go bounds the results that are in memory
//
// Every read takes one path too, whether it comes from QueryAsync or Query:
//
//	reads.go       start checks what the batch's consistency demands
//	consensus.go   for linearizable reads, a quorum confirms the leader and names the read index
//	group_read.go  a read waits at the barrier if the machine is behind the read index or the read's token
//	reads.go       the machine answers; a plugin may have been asked while the quorum was
//
// # The parts
//
// What has a state and rules of its own is a package in the folder "internal", and knows nothing of the replica.
// The last column has the files of this folder that connect it to the applier and to [Group]:
//
//	codec      the bytes of entries              control.go executes the framework's own
//	sessions   recognises retries                apply.go asks it, callers.go opens and ends sessions
//	leases     measures sessions' timeouts       leases.go takes keep-alives, and proposes the ends
//	events     the machine's newest events       events.go serves their followers
//	calls      commands answered later           calls.go serves those who wait
//	tail       the newest commands               tail.go serves their subscribers
//	statefile  snapshots, backups and exports    snapshots.go, backup.go, export.go; playback.go plays an export
//	spool      entries for the continuous backup feed.go cuts an export into parts, join.go joins them; play_to_backup.go
//	cadence    says when a snapshot is due       snapshots.go
//	staging    payloads and temporary files      staging.go tries and fetches a backup, restore.go commits it; restore_halt.go
//	poison     finds a command that crashes      halt.go stops the machine before it, resolve.go decides; skip.go does without an operator
//	digests    finds replicas that diverge       compare.go collects, quarantine.go acts; builds.go audits a replay
//	turns      shares a node among heavy groups  consensus.go
//
// halt_retry.go tries a halted command again if the node was to blame, and skip_handover.go lets the next leader skip.
// outputs.go passes a machine's events and later answers on, and early.go holds those that arrive before their
// command or tick has ended. retained.go owns all that outlives a machine. reload.go restarts a lost machine,
// trial.go tries another version of it, upgrade.go switches to that, and aside.go closes it to spare memory.
// durable.go lets a machine go on from its own data. unsaved.go serves on when snapshots fail, and upgrade_replay.go is the last way out of that.
// A leader leaves long captures to a follower: borrow.go and lend.go are the two sides, and captures.go sends that follower's readers on.
// ticks.go moves the time on. follow.go says how watches and tails go on, or end.
// room.go refuses commands while memory or disk is short, and room_maker.go takes the snapshots that then free room.
// gate.go decides whether the replica may answer.
//
// # The leader
//
// [Group] is the package's door, and its parts do the work. One part exists only while the replica leads: the
// office makes a leader for each term, and drops it when the term ends. So nothing that a leader has found out
// about the members can outlive its term. Only the pauses do that limit how often the replica acts.
// Read leader.go first. Its method round lists the duties, and these files have them:
//
//	group_health.go  measures the followers, and makes the survey from which the next two decide
//	handover.go      gives the leadership to a fitter replica; clocks.go says whether its clock is a reason
//	group_change.go  refuses a change of members that would cost the quorum
//	upgrade_lead.go  decides the outcome of an upgrade
//	compare.go       proposes comparisons of the replicas
//	room.go          notes who stands aside, and proposes ticks so that engines can shrink
//	numbers.go, control.go, quota.go  propose the jump after a recovery, the feature level, and the quota
//
// # What the log decides
//
// The log alone determines the following, so all replicas and engines agree on it:
//
//   - A command's number, counted from 1. Clients see it as a revision, and it
//     survives backups and a change of engine; the engine's positions do not.
//   - A command's time: the cluster's time at the leader, never less than that of the history's previous command.
//     A leader whose clock is wrong by more than [ClockBound] shows a warning, and hands
//     leadership to a replica with a better clock.
//   - Whether a command is a retry. When the table of sessions is full, the owner with the most
//     sessions loses its least recently used one. Its later commands are refused, never executed twice.
//     A session with a timeout is never evicted.
//   - A result that is longer than the group allows: it becomes an error, and the
//     command's effect stays.
//   - The quota that a command is executed with (quota.go).
//   - A restored backup. The entry has only the hash of the backup, and a replica that
//     lacks the backup fetches it. Command numbers jump above all that were given out
//     before (numbers.go), sessions end, and a new history begins.
package replica
