package vsr

type handler func(*Replica, *Message, *peer)

// handlers is the protocol on one page. If a phase has no handler for a kind of message, such
// messages are dropped on purpose in this phase. The argument "peer" of a handler is nil if the
// sender is not a member.
var handlers = [phaseCount][kindCount]handler{
	Normal: {
		Prepare: onPrepare, PrepareOK: onPrepareOK, Commit: onCommit, CommitOK: onCommitOK,
		StartViewChange: onStartViewChange, DoViewChange: onDoViewChange, Notice: onNotice, StartView: onStartView,
		GetView: onGetView, HandOver: onHandOver,
		GetState: onGetState, NewState: onNewState, GetEntries: onGetEntries, Entries: onEntries,
		GetSnapshot: onGetSnapshot, SnapshotOffer: onSnapshotOffer, GetChunk: onGetChunk, Chunk: onChunk,
		Recovery: onRecovery, GetProof: onGetProof, Proof: onProof, EpochAhead: onEpochAhead,
		GetReadOp: onGetReadOp, ReadOp: onReadOp, CheckView: onCheckView, ViewOK: onViewOK,
	},
	ViewChange: {
		Prepare: onLaterView, Commit: onLaterView,
		StartViewChange: onStartViewChange, DoViewChange: onDoViewChange, Notice: onNotice, StartView: onStartView,
		Progress: onProgress, HandOver: onHandOver,
		GetEntries: onGetEntries, Entries: onEntries,
		GetSnapshot: onGetSnapshot, SnapshotOffer: onSnapshotOffer, GetChunk: onGetChunk, Chunk: onChunk,
		EpochAhead: onEpochAhead,
	},
	RecoveringHead: {
		StartView:  onStartView,
		GetEntries: onGetEntries, GetSnapshot: onGetSnapshot, GetChunk: onGetChunk,
		SnapshotOffer: onSnapshotOffer, Chunk: onChunk,
		EpochAhead: onEpochAhead,
	},
	Recovering: {
		Recovery: onRecoveryOfOther, RecoveryResponse: onRecoveryResponse,
		Entries: onEntries, SnapshotOffer: onSnapshotOffer, Chunk: onChunk,
		EpochAhead: onEpochAhead,
	},
	Retired: {
		Prepare: onPrimaryWhileRetired, Commit: onPrimaryWhileRetired, StartView: onStartView,
		Recovery: onRequestWhileRetired, GetView: onRequestWhileRetired, StartViewChange: onRequestWhileRetired,
		RecoveryResponse: onConfirmation, SnapshotOffer: onSnapshotOffer, Chunk: onChunk,
	},
}

// anyEpoch lists the kinds of messages that are accepted from senders in any epoch.
var anyEpoch = [kindCount]bool{
	GetEntries: true, Entries: true, GetSnapshot: true, SnapshotOffer: true, GetChunk: true, Chunk: true,
	RecoveryResponse: true, Recovery: true, EpochAhead: true, GetView: true,
}

func (r *Replica) dispatch(m *Message) {
	p := r.peer(m.From)
	if p != nil {
		p.heardAt, p.doubted = r.now, false
		r.rememberPromise(p, m)
	}
	if r.phase != Retired && r.phase != Halted && !r.sameEpoch(m) {
		return
	}
	h := handlers[r.phase][m.Kind]
	if h == nil {
		r.drop(NotePhase)
		return
	}
	h(r, m, p)
}

// sameEpoch reports whether the replica may handle a message. It drops messages of other
// epochs (D10), except the kinds in anyEpoch and those that can lead this replica into a
// later epoch. In the phases Normal and Recovering, it answers a message from an earlier epoch
// with the current epoch.
func (r *Replica) sameEpoch(m *Message) bool {
	mine, theirs := r.view.Epoch(), m.View.Epoch()
	if mine == theirs || anyEpoch[m.Kind] || r.cfg.Defect == DefectOldEpochVote && m.View.Counter() == r.view.Counter() {
		return true
	}
	if theirs > mine {
		switch m.Kind {
		case Notice, DoViewChange, StartView:
			return true
		}
		r.drop(NoteLaterEpoch)
		switch r.phase {
		case Normal, ViewChange:
			r.askView(m.From, m.View)
		case Recovering:
			r.send(m.From, Message{Kind: Recovery, View: r.recovery.stamp, Nonce: r.recovery.nonce})
		}
		return false
	}
	r.drop(NoteEarlierEpoch)
	if r.phase == Normal || r.phase == Recovering { // before its restart, it may have been the only one to know
		r.sendEpochAhead(m.From)
	}
	return false
}
