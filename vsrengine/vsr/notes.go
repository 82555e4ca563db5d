package vsr

// Note is the reason why a message was dropped on purpose. [Replica.Notes] counts them.
type Note uint8

// The notes. For each of them, a script in testdata shows a message that is dropped.
const (
	NoteHeld         Note = iota // Hold(true) has stopped this replica
	NoteBooting                  // this replica's first view record is not durable yet
	NoteMisaddressed             // addressed to another replica, sent by this one, or of an unknown kind
	NoteMalformed                // the message's fields contradict each other
	NotePhase                    // this kind is ignored in this phase
	NoteEarlierEpoch             // the sender's epoch has ended
	NoteLaterEpoch               // this replica's epoch has ended; it has asked for the new epoch
	NoteEarlierView              // the message's view has ended
	NoteLaterView                // this replica has not entered the message's view; it has asked for that view's StartView
	NoteNotMember                // the sender or this replica is not a member, or not a voter
	NoteNotPrimary               // only a primary may send this message, or only a primary handles it
	NoteGap                      // the entry is too far above the head; the missing entries were requested
	NoteConflict                 // the message contradicts what this replica knows for certain; impossible in a correct group
	NoteUnknown                  // names an op or snapshot that this replica does not have
	NoteNonce                    // answers another request: the nonce is not the expected one
	NoteDeadView                 // a StartView whose log lacks ops that this replica knows to be committed
	NoteNotReady                 // asks for a proof that this replica cannot give yet, or invites a joiner while the epoch is ending
	NoteUnwanted                 // not asked for, or no longer needed
	NoteDuplicateLog             // a second DoViewChange from one voter in one view
	NoteTooFew                   // an answer to a Recovery, from a sender that is no voter or whose epoch has ended
	NotePurpose                  // a HandOver message for a view that is not higher than the present one, or is in another epoch
	NoteFull                     // the disk has no room for the entry or snapshot
	noteCount
)

const NoteCount = int(noteCount)

func (n Note) String() string {
	return [...]string{
		"held", "booting", "misaddressed", "malformed", "wrong-phase", "earlier-epoch", "later-epoch", "earlier-view", "later-view",
		"not-member", "not-primary", "gap", "conflict", "unknown-op", "wrong-nonce", "dead-view", "not-ready", "unwanted",
		"duplicate-log", "not-counted", "bad-target", "disk-full",
	}[n]
}

// Notes returns how many messages were dropped for each reason.
func (r *Replica) Notes() *[NoteCount]uint64 { return &r.notes }
