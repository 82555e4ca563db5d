package vsr

import (
	"slices"
	"strconv"
)

// The defects: published mistakes, and some that a review found. Each comment says what a
// replica with the defect does. Most comments begin with the number of a scenario (A, R) or
// of a decision (D): see vsrengine/DESIGN.md.
const (
	DefectNone                   Defect = iota
	DefectTruncateOnPrepare             // A1: on a later view's Prepare, cut the log and enter that view
	DefectAmnesia                       // A2: after a restart in memory mode, forget the view for which this replica may have voted
	DefectOldAcks                       // A16: acknowledgements are kept across a view change
	DefectLogViewVolatile               // A17: log_view is not durable before the first acknowledgement
	DefectViewVolatile                  // A18: the view is not durable before DoViewChange
	DefectTwoLogs                       // A19: after a restart, send a new description of the log for the same view
	DefectPrepareEarly                  // A20: a primary prepares before its log_view is durable
	DefectSlotByView                    // A21: at start, drop uncommitted entries that were first prepared in an earlier view
	DefectOldStartView                  // A22: a replica in RecoveringHead accepts any StartView, even one that it did not request
	DefectNackDamaged                   // A23: a damaged entry counts as an entry that the replica never had
	DefectFreshRead                     // A43: a new primary answers reads at once
	DefectHeldPromise                   // A47: an acknowledgement that waited for the disk is sent after its view has ended
	DefectCompletionByOp                // A48: the completed write of an entry also counts for the entry that has replaced it
	DefectLogViewEarly                  // A50: the view record names the new log_view, but lacks the log's headers
	DefectInstallDropsTail              // A51: installing a snapshot drops the log above the snapshot
	DefectExactTargets                  // A54: a request for a higher view does not count for lower views
	DefectDeadExecute                   // A63: execute a committed op with an entry that may not belong to the log of this view
	DefectSelfRecovery                  // A66: a recovering replica trusts its own old view
	DefectNewVoterNack                  // A67: the new epoch may remove the Reconfigure that created it
	DefectInstallRewritesLog            // A69: after installing a snapshot during a view change, a restarted replica sends a different DoViewChange for the same view
	DefectAbdicatedStartView            // A70: a restarted primary continues in its view
	DefectNackBesideDamage              // A71: a log from a damaged journal counts as proof that its sender never had an entry
	DefectEpochWithoutQuorum            // D10: the first primary of an epoch begins the epoch alone, without a quorum
	DefectOldEpochVote                  // R5: votes of another epoch count
	DefectUncertainStartView            // a StartView names entries below a missing entry in its sender's log
	DefectSkipFsync                     // acknowledge before the write is durable
	DefectAckBeforeQuorum               // commit with one acknowledgement too few
	DefectNackTooFew                    // an op is cut because one replica lacks it
	DefectSessionless                   // the simulator's state machine saves snapshots without its sessions
	DefectOldAnswer                     // D12: a read also counts the answers to the previous heartbeat
	DefectAnyReadOp                     // D27: a backup does not compare the nonce of a ReadOp
	DefectCountedNonce                  // D27: the nonces of a backup's questions begin anew at each start
	DefectAnyTwo                        // D27: a primary answers every member alone, even if the two are too few
	DefectLaterCommit                   // A32: a candidate counts the commit of a snapshot of a later view for its own log
	DefectLateJoin                      // D15: a joiner trusts any StartView that calls it a learner
	DefectRecoveryBehindSnapshot        // a recovering replica adopts an answer that is older than the snapshot that it has installed
	DefectStaleChange                   // installing a snapshot leaves the op of a superseded membership change behind
	DefectAnyViewOK                     // D27: a backup does not compare the nonce of another backup's ViewOK
	DefectLaterVoter                    // D27: a voter answers a CheckView of a view that it has left
	DefectNoVoterCheck                  // D27: a backup takes the primary's ViewOK for a confirmation
	DefectLearnerCounts                 // D27: a learner counts itself for its own read
	defectCount
)

// DefectCount is the number of defects, including DefectNone.
const DefectCount = int(defectCount)

var defectNames = [defectCount]string{
	"None", "TruncateOnPrepare", "Amnesia", "OldAcks", "LogViewVolatile", "ViewVolatile", "TwoLogs", "PrepareEarly",
	"SlotByView", "OldStartView", "NackDamaged", "FreshRead", "HeldPromise", "CompletionByOp", "LogViewEarly",
	"InstallDropsTail", "ExactTargets", "DeadExecute", "SelfRecovery", "NewVoterNack", "InstallRewritesLog",
	"AbdicatedStartView", "NackBesideDamage", "EpochWithoutQuorum", "OldEpochVote", "UncertainStartView", "SkipFsync", "AckBeforeQuorum",
	"NackTooFew", "Sessionless", "OldAnswer", "AnyReadOp", "CountedNonce", "AnyTwo",
	"LaterCommit", "LateJoin", "RecoveryBehindSnapshot", "StaleChange", "AnyViewOK", "LaterVoter", "NoVoterCheck", "LearnerCounts",
}

func (d Defect) String() string {
	if d < defectCount {
		return defectNames[d]
	}
	return "Defect(" + strconv.Itoa(int(d)) + ")"
}

// The functions below have an effect only in a replica with a Defect.

// unwriteRecord takes back the record just written.
func (r *Replica) unwriteRecord() {
	r.out.Persist = r.out.Persist[:len(r.out.Persist)-1]
	r.issued--
	r.recordTicket = 0
}

// recordWithoutLog writes the new log_view without the headers of its log.
func (r *Replica) recordWithoutLog() {
	w := &r.out.Persist[len(r.out.Persist)-1]
	log := *w.Record.Log
	log.Headers, log.Claims = nil, nil
	w.Record.Log = &log
}

func (r *Replica) truncateAsPublished(m *Message) {
	r.log.cut(max(r.commit, r.applied))
	r.leaveView()
	r.view, r.logView = m.View, m.View
	r.writeRecord(r.describeLog())
	r.backup.primaryHead = m.Op
	r.askState()
}

// holdPromise is called when the view ends. It keeps the acknowledgement that still
// waits for the disk, instead of dropping it.
func (r *Replica) holdPromise() {
	if r.cfg.Defect != DefectHeldPromise || r.phase != Normal || r.isPrimary() || r.heldAck != nil {
		return
	}
	s := r.log.find(r.log.head)
	if s == nil || s.ticket <= r.durable {
		return
	}
	r.heldAck = &Message{Kind: PrepareOK, View: r.view, Op: s.Op, Checksum: s.Checksum, From: r.id, To: r.primary()}
	r.heldTicket = s.ticket
}

// persistedDefect tracks completed writes by op and sends the kept acknowledgement.
func (r *Replica) persistedDefect(t Ticket) {
	for len(r.ticketOps) > 0 && r.ticketOps[0].Ticket <= t {
		r.highestDurableOp = max(r.highestDurableOp, r.ticketOps[0].Op)
		r.ticketOps = r.ticketOps[1:]
	}
	if r.heldAck != nil && r.heldTicket <= r.durable {
		r.out.Promise = append(r.out.Promise, *r.heldAck)
		r.heldAck = nil
	}
}

// exactTarget returns the highest view that a quorum names exactly.
func exactTarget(want []View, q int) View {
	for i := len(want) - 1; i >= q-1; i-- {
		if want[i] == want[i-q+1] {
			return want[i]
		}
	}
	return 0
}

// slotsByView drops each entry that is above the known commit position and has a lower view than
// log_view.
func slotsByView(found []Slot, rec *Log) []Slot {
	return slices.DeleteFunc(slices.Clone(found), func(s Slot) bool { return s.Op > rec.Commit && s.View < rec.LogView })
}

// recoverAlone makes a recovering replica lead its own old view, without an answer from
// any other replica.
func (r *Replica) recoverAlone(v View) {
	r.leaveView()
	r.view = v
	r.recordEpoch = r.members.Epoch
	r.enterNormal()
	r.prim.startViewSent = true
}

// startEpochAlone begins an epoch without the new quorum. Only the old quorum has agreed to the
// change of members.
func (r *Replica) startEpochAlone(v View) {
	r.leaveView()
	r.view = v
	r.prim.startHead = r.log.head
	r.enterNormal()
	r.persistedNormal()
}
