package vsr

import "fmt"

// Kind is the type of a message.
type Kind uint8

// The messages. DESIGN.md lists which fields each kind uses. All have From, To and
// View: the sender's view, or the view that the message is about.
const (
	KindInvalid      Kind = iota
	Prepare               // primary: append Entries[0]; ops up to Commit are committed
	PrepareOK             // backup: every op up to Op is durable on the sender, and Op has this Checksum
	Commit                // primary: ops up to Commit are committed; with a Seq it is a heartbeat, so answer with that Seq
	CommitOK              // backup: answer to heartbeat Seq; with an Op, the sender is too far behind that op to use Prepares
	StartViewChange       // backup suspects the primary and wants to move to View; needs no durable write. Seq 1 withdraws the suspicion
	DoViewChange          // voter to the new primary: my log is Log
	Notice                // voter to all other members: I have entered View, because a quorum suspects the primary or the membership has changed
	StartView             // new primary: View begins with Log
	GetView               // any replica: if you are a primary, answer with a StartView that has this Nonce
	Progress              // candidate: still fetching the log; it is complete up to Op
	HandOver              // primary of View: move to view Target now
	GetState              // backup: send the entries after Op in View
	NewState              // primary: the first of the requested entries; each belongs to View's log
	GetEntries            // any replica: send Seq entries, the last of which has this Op and Checksum
	Entries               // the requested entries, identified by checksum
	GetSnapshot           // any replica: which snapshot do you have?
	SnapshotOffer         // my newest snapshot is Snapshot
	GetChunk              // send bytes of Snapshot from offset Seq on
	Chunk                 // Data at offset Seq of Snapshot
	Recovery              // memory mode: I restarted without a log; View is the lowest view I may join. From a joiner: which view are you in?
	RecoveryResponse      // voter in Normal: my view; the primary adds Log
	GetProof              // primary to a learner: do you durably hold every op up to Op, which has this Checksum?
	Proof                 // learner: yes, I hold them
	EpochAhead            // your epoch has ended; the current configuration is Members
	GetReadOp             // backup: which op must a read see that has arrived before this message was sent?
	ReadOp                // primary: the read with this Nonce must see the ops up to Commit, which are committed
	CheckView             // backup, for a read: are you still in View?
	ViewOK                // voter: I was in View after the CheckView with this Nonce was sent; the primary adds its Commit
	kindCount
)

var kindNames = [kindCount]string{
	"Invalid", "Prepare", "PrepareOK", "Commit", "CommitOK", "StartViewChange", "DoViewChange", "Notice", "StartView",
	"GetView", "Progress", "HandOver", "GetState", "NewState", "GetEntries", "Entries", "GetSnapshot", "SnapshotOffer",
	"GetChunk", "Chunk", "Recovery", "RecoveryResponse", "GetProof", "Proof", "EpochAhead", "GetReadOp", "ReadOp",
	"CheckView", "ViewOK",
}

func (k Kind) String() string {
	if k < kindCount {
		return kindNames[k]
	}
	return fmt.Sprintf("Kind(%d)", uint8(k))
}

// Message goes from one replica to another. Neither sender nor receiver may change the
// data that the message points to.
//
// The core trusts a message's content, but not its timing, order or origin. So the code
// that decodes a message must check the frame and the checksum of every header and body.
type Message struct {
	Kind     Kind
	From, To ID
	View     View
	Target   View // HandOver, GetView: the view to move to. Commit: not a view, but the round trip to the receiver in ticks; 0 if not told
	Op       Op
	Commit   Op
	Checksum Checksum
	Seq      uint64
	Nonce    Nonce

	Entries  []Entry
	Data     []byte // Chunk: nil until the sender's driver has read it from disk
	Log      *Log
	Members  *Membership
	Snapshot *Snapshot
}

// Log describes a replica's log. A DoViewChange contains it. So does the view record,
// which must be durable before the DoViewChange is sent. In a StartView it is the log
// with which the view begins.
type Log struct {
	LogView    View // the last view in which the sender's log was authoritative
	Head       Op   // the last op
	Begin      Op   // the head when LogView began: ops above it were first prepared in LogView
	First      Op   // the first op still kept
	Contiguous Op   // no op is missing between the snapshot and this op
	Applied    Op   // the sender has emitted every op up to this one in Output.Apply, so these ops cannot change
	Commit     Op   // the sender knows that ops up to this one are committed
	Snapshot   Op   // op of the newest snapshot
	Intact     bool // the journal has no damaged record, so the sender never acknowledged an entry that it lacks (D8)

	// Headers has one header for each of the last ops up to Head, in ascending order.
	// If a header is unknown, its Checksum is zero. Claims has one element for each
	// header.
	Headers []Header
	Claims  []Claim
}

// Claim says how the sender of a Log holds an op.
type Claim uint8

// A header is not Linked if the sender lacks the entry above it. The sender then cannot tell
// whether a later view has replaced the header's entry.
const (
	Linked  Claim = 1 << iota // the header belongs to the log of LogView
	Present                   // the body is on disk or being written
)

// Low is the first op in Headers, or Head+1 if there are none.
func (l *Log) Low() Op { return l.Head + 1 - Op(len(l.Headers)) }

// The method "at" returns the header of an op, or nil if the op is not in Headers.
func (l *Log) at(op Op) (*Header, Claim) {
	if op > l.Head || op < l.Low() {
		return nil, 0
	}
	i := int(op - l.Low())
	return &l.Headers[i], l.Claims[i]
}

// linked returns a copy of Headers. Where a header is not marked Linked, the copy has only
// its Op.
func (l *Log) linked() []Header {
	out := make([]Header, len(l.Headers))
	for i := range l.Headers {
		out[i].Op = l.Headers[i].Op
		if l.Claims[i]&Linked != 0 {
			out[i] = l.Headers[i]
		}
	}
	return out
}

// holds reports whether the sender has the entry with this checksum.
func (l *Log) holds(op Op, sum Checksum) bool {
	h, claim := l.at(op)
	return h != nil && claim&Present != 0 && h.Checksum == sum
}
