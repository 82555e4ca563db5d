// Package node holds the rules of the kit around one replica of a protocol: what waits for which write, what
// is stored and trimmed, and how proposals and reads get their results. It does no I/O and has no clock,
// so packages runner and explorer run the same code. A Node is for one goroutine.
//
// Read node.go first, then env.go and writes.go. clients.go has the proposals and reads, record.go the
// format on disk, history.go the committed entries that the host may read again, and handover.go leadership transfer.
package node

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// Check validates a Spec, and returns the codec for its messages.
func Check(spec protocol.Spec) (*codec.Codec, error) {
	if !validName.MatchString(spec.Name) {
		return nil, fmt.Errorf("protocol %q: Spec.Name must have lower-case letters, digits and underscores, and begin with a letter", spec.Name)
	}
	if spec.New == nil {
		return nil, fmt.Errorf("protocol %s: Spec.New is nil", spec.Name)
	}
	c, err := codec.New(append(slices.Clip(spec.Messages), KitHandover{}))
	if err != nil {
		return nil, fmt.Errorf("protocol %s: %w", spec.Name, err)
	}
	return c, nil
}

var validName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

// Config configures a Node.
type Config struct {
	New   func(protocol.Env) protocol.Protocol
	Codec *codec.Codec
	// Members has the node of member i at index i-1.
	Members         []engine.NodeID
	Self            protocol.ID
	Rand            *rand.Rand
	MessageBytesMax int
	// Padding is added to the size of each entry when the protocol reads some, so that small commands can fill a message.
	Padding int
	// Trace may be nil.
	Trace func(engine.TraceEvent)
}

// Output is what the owner of a Node must do, in any order.
type Output struct {
	// Record, if not nil, is to be stored atomically. The owner then calls Synced. Until then, there is no further Record.
	Record *Record
	// KeepFrom, if not 0, is the number of the oldest record that is still needed.
	KeepFrom uint64
	Packets  []Packet
	// Committed continues the log, in order.
	Committed []Committed
	// Outcomes are for proposals whose data has OutcomeBytes in all.
	Outcomes     []engine.Outcome
	OutcomeBytes int
	Reads        []Read
}

// Node runs a protocol.
//
// Invariants: log.trimmed <= commit <= log.last(); the owner has got the log up to announced <= released <= commit;
// all that it has got depends only on durable records.
type Node struct {
	c        Config
	ids      []protocol.ID
	protocol protocol.Protocol
	err      error

	state    protocol.State
	log      log
	commit   uint64
	snapshot Snapshot  // the newest that is durable
	offered  *Snapshot // set during StepSnapshot

	// "open" collects writes while "writing" is on its way to the disk.
	open        batch
	writing     *batch
	records     []recordInfo // the durable ones that are still needed, oldest first
	nextRecord  uint64
	durableTerm uint64
	firstTerm   uint64 // that of the start

	sent      []Packet // by the current call
	toSelf    []Packet // whose writes are durable
	packets   uint64   // sent so far
	released  uint64
	announced uint64
	hostTerm  engine.Term // the highest of the commands up to "announced"

	reported  protocol.Status
	shown     Status
	suspended bool
	clients   clients
	handover  *handover
	// handedTerm is the term in which the replica last campaigned because its leader had asked it to.
	handedTerm uint64
	out        Output
}

// Status is what a replica may show to others. Its term is durable.
type Status struct {
	Role   engine.Role
	Term   engine.Term
	Leader protocol.ID
}

// Open starts a replica from what it has stored. The first Output has its snapshot, if there is one, and the entries after
// it that are known to be committed. The error is about the stored data: see Err for the protocol's.
func Open(c Config, stored Stored) (*Node, error) {
	n := &Node{c: c, open: newBatch()}
	for i := range c.Members {
		n.ids = append(n.ids, protocol.ID(i+1))
	}
	n.clients.first = c.Rand.Uint64() >> 1 // so that no value of an earlier start has the id of a new proposal
	if err := n.recover(stored); err != nil {
		return nil, err
	}
	n.trace(engine.TraceEvent{Kind: engine.TraceRole, Term: engine.Term(n.durableTerm)})
	n.run(engine.PurposeElection, func() { n.protocol = c.New(env{n: n}) })
	return n, nil
}

// Err returns why the protocol has failed, or nil. After a failure, the Node ignores its input.
func (n *Node) Err() error { return n.err }

// Status returns the replica's role.
func (n *Node) Status() Status { return n.shown }

// Last returns the index of the last entry.
func (n *Node) Last() uint64 { return n.log.last() }

// Trimmed returns the index up to which the log is discarded.
func (n *Node) Trimmed() uint64 { return n.log.trimmed }

// At returns the entry at an index above Trimmed, or the zero Entry.
func (n *Node) At(index uint64) protocol.Entry { return n.log.at(index) }

// Match returns how much of a leader's log another member has.
func (n *Node) Match(id protocol.ID) uint64 { return n.reported.Match[id] }

// Tick passes a tick on, unless the current write has seen one already. The protocol's messages could not leave,
// so it must not blame its peers for their silence.
func (n *Node) Tick() {
	if n.writing != nil {
		n.writing.ticks++
		if n.writing.ticks > 1 {
			return
		}
	}
	if n.handover != nil {
		n.handover.hasAsked = false
		n.handover.ticks++
	}
	purpose := engine.PurposeElection
	if n.reported.Role == protocol.Leader {
		purpose = engine.PurposeHeartbeat
	}
	n.run(purpose, func() { n.protocol.Tick() })
}

// Step passes a message on.
func (n *Node) Step(m Message) {
	n.traceReceived(m)
	if request, ok := m.Body.(KitHandover); ok {
		n.run(m.purpose, func() { n.onHandover(request) })
		return
	}
	n.handover.hear(m.From)
	n.run(m.purpose, func() { n.protocol.Step(m.From, m.Body) })
}

// StepSnapshot passes on a message with a snapshot. That is durable and marked as received, unless an Output has committed as much.
// IsWriting must be false, so that an install never comes between a message to the replica itself and the answer to it.
func (n *Node) StepSnapshot(m Message, s Snapshot) {
	n.traceReceived(m)
	n.run("", func() {
		n.offered = &s
		defer func() { n.offered = nil }()
		n.protocol.StepSnapshot(m.From, m.Body, s.Snapshot)
	})
}

// Suspend says whether the disk hangs or is full. Meanwhile the replica does not show itself as the leader.
func (n *Node) Suspend(isSuspended bool) {
	if n.suspended != isSuspended {
		n.suspended = isSuspended
		n.show()
	}
}

// Take returns and clears the Output.
func (n *Node) Take() Output {
	if n.writing == nil && n.open.isDirty && n.err == nil {
		n.beginWrite()
	}
	out := n.out
	n.out = Output{}
	return out
}

// selfMessagesMax ends a protocol that answers its own messages for ever.
const selfMessagesMax = 1 << 20

// run makes a call of the protocol, and then delivers its messages to itself. The call's messages have the given purpose.
func (n *Node) run(purpose engine.TracePurpose, call func()) {
	if n.err != nil {
		return
	}
	defer func() {
		if p := recover(); p != nil {
			n.err = failureOf(p)
		}
	}()
	call()
	n.endCall(purpose)
	for i := 0; i < len(n.toSelf); i++ {
		require(i < selfMessagesMax, "the protocol sends messages to itself without end")
		m, err := Decode(n.c.Codec, n.c.Self, n.toSelf[i].Data)
		if err != nil {
			panic(err)
		}
		n.protocol.Step(m.From, m.Body)
		n.endCall(m.purpose)
	}
	n.toSelf = nil
}

// endCall lets the effects of a call happen, or makes them wait for their writes.
func (n *Node) endCall(purpose engine.TracePurpose) {
	s := n.protocol.Status()
	require(s.Role == protocol.Follower || s.Role == protocol.Candidate || s.Role == protocol.Leader, "Status has the unknown role %d", s.Role)
	require(s.Leader == protocol.None || n.isMember(s.Leader), "Status names %d as the leader, which is no member", s.Leader)
	require(s.Role != protocol.Leader || n.state.Term > 0, "a replica leads in term 0: store its term with SetState first")
	require(s.Role != protocol.Leader || n.state.Term > n.firstTerm, "a replica leads in the term in which it has restarted: it must begin a new one")
	n.reported = s
	slices.SortStableFunc(n.sent, func(a, b Packet) int { return cmp.Compare(a.To, b.To) })
	for i := range n.sent {
		n.stamp(&n.sent[i], purpose)
	}
	n.hold(purpose)
	n.announce()
	n.show()
	n.askSuccessor()
}

// show updates the Status. A role counts only when its term is durable.
func (n *Node) show() {
	now := Status{Role: n.reported.Role, Term: engine.Term(n.durableTerm), Leader: n.reported.Leader}
	switch {
	case n.suspended, n.state.Term != n.durableTerm:
		now.Role, now.Leader = protocol.Follower, protocol.None
	case now.Role == protocol.Leader:
		now.Leader = n.c.Self
	case now.Role == protocol.Candidate, now.Leader == n.c.Self:
		now.Leader = protocol.None
	}
	was := n.shown
	n.shown = now
	if was.Role == protocol.Leader && (now.Role != was.Role || now.Term != was.Term) {
		n.handover = nil
		n.Abandon(engine.ErrNotLeader)
	}
	if now.Role != was.Role || now.Term != was.Term {
		n.trace(engine.TraceEvent{Kind: engine.TraceRole, Role: now.Role, Term: now.Term})
	}
}

func (n *Node) isMember(id protocol.ID) bool { return id >= 1 && int(id) <= len(n.ids) }

func (n *Node) trace(e engine.TraceEvent) {
	if n.c.Trace != nil {
		n.c.Trace(e)
	}
}
