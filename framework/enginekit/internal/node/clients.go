package node

import (
	"encoding/binary"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// A value is the proposal's kind (1 byte), the term in which it was proposed (8), its id (8), and its data.
const valueHeadBytes = 17

func isValue(v protocol.Value) bool {
	return len(v) == 0 || len(v) >= valueHeadBytes && (engine.Kind(v[0]) == engine.KindCommand || engine.Kind(v[0]) == engine.KindControl)
}

// DataOf returns the data of the proposal in a value, or nil for a no-op.
func DataOf(v protocol.Value) []byte { return v[min(len(v), valueHeadBytes):] }

// clients has the proposals and reads that wait for a result. It is empty unless the replica shows itself as the leader.
type clients struct {
	// pending[i] has the id first+i.
	pending []pending
	first   uint64
	// The rounds after "answered", up to "asked", wait.
	asked, answered uint64
}

type pending struct {
	ref    uint64
	bytes  int
	isDone bool
}

// Read is the result of all waiting rounds up to Round.
type Read struct {
	Round    uint64
	Position engine.Position
	Err      *engine.Error
}

// Committed is the next entry of the log, or a snapshot that takes the place of all entries up to its index.
type Committed struct {
	// Snapshot describes a snapshot at this index, also for an entry.
	Snapshot
	IsSnapshot bool
	Value      protocol.Value
	// Kind is 0 if the state machine does not see the entry.
	Kind engine.Kind
}

// Entry returns an entry as the host gets it.
func (c *Committed) Entry() engine.Entry {
	return engine.Entry{Position: engine.Position(c.Index), Term: c.HostTerm, Kind: c.Kind, Data: DataOf(c.Value)}
}

// Propose passes proposals on. It copies their data. TakesProposals must be true.
func (n *Node) Propose(batch []engine.Proposal) {
	c := &n.clients
	values := make([]protocol.Value, len(batch))
	for i, p := range batch {
		v := append(make([]byte, 0, valueHeadBytes+len(p.Data)), byte(p.Kind))
		v = binary.LittleEndian.AppendUint64(v, n.state.Term)
		v = binary.LittleEndian.AppendUint64(v, c.first+uint64(len(c.pending)))
		values[i] = append(v, p.Data...)
		c.pending = append(c.pending, pending{ref: p.Ref, bytes: len(p.Data)})
	}
	n.run(engine.PurposeReplication, func() { n.protocol.Propose(values) })
}

// Read begins a round of reads, and returns its number. Status must show a leader.
func (n *Node) Read() uint64 {
	n.clients.asked++
	round := n.clients.asked
	n.run(engine.PurposeHeartbeat, func() { n.protocol.Read(round) })
	return round
}

// confirmRead ignores a round that has not begun: it may be from before a restart.
func (n *Node) confirmRead(round uint64) {
	if c := &n.clients; round > c.answered && round <= c.asked {
		c.answered = round
		n.out.Reads = append(n.out.Reads, Read{Round: round, Position: engine.Position(n.commit)})
	}
}

// Abandon answers all waiting reads with the given error, and all waiting proposals with ErrMaybe.
func (n *Node) Abandon(why *engine.Error) {
	c := &n.clients
	for i := range c.pending {
		n.resolve(&c.pending[i], 0, errLeadershipLost)
	}
	c.first, c.pending = c.first+uint64(len(c.pending)), nil
	if c.answered < c.asked {
		c.answered = c.asked
		n.out.Reads = append(n.out.Reads, Read{Round: c.asked, Err: why})
	}
}

var errLeadershipLost = engine.ErrMaybe.Because("the command may have happened: this replica stopped leading before it was committed")

func (n *Node) resolve(p *pending, at uint64, err error) {
	if !p.isDone {
		p.isDone = true
		n.out.Outcomes = append(n.out.Outcomes, engine.Outcome{Ref: p.ref, Position: engine.Position(at), Err: err})
		n.out.OutcomeBytes += p.bytes
	}
}

func (n *Node) announceSnapshot(s Snapshot) {
	n.snapshot, n.announced, n.hostTerm = s, s.Index, s.HostTerm
	n.out.Committed = append(n.out.Committed, Committed{Snapshot: s, IsSnapshot: true})
}

// announce outputs the released entries, and the outcomes of this replica's proposals among them.
//
// Paxos may choose the leftovers of an old leader after the commands of a newer one. The host relies on terms that never
// fall, so all replicas treat such a value as a no-op. Its client was never told that it is committed.
func (n *Node) announce() {
	if n.announced >= n.released || n.announced < n.log.trimmed { // the latter: a snapshot is being installed
		return
	}
	c := &n.clients
	event := engine.TraceEvent{Kind: engine.TraceCommitted, Index: n.released}
	for n.announced < n.released {
		n.announced++
		e := n.log.at(n.announced)
		next := Committed{Value: e.Value}
		if len(e.Value) > 0 {
			if term := engine.Term(binary.LittleEndian.Uint64(e.Value[1:])); term >= n.hostTerm {
				n.hostTerm, next.Kind = term, engine.Kind(e.Value[0])
				event.Commands++
			}
			if i := binary.LittleEndian.Uint64(e.Value[9:]) - c.first; i < uint64(len(c.pending)) && next.Kind != 0 {
				n.resolve(&c.pending[i], n.announced, nil)
			}
		}
		next.Index, next.Term, next.HostTerm = n.announced, e.Term, n.hostTerm
		n.out.Committed = append(n.out.Committed, next)
	}
	for len(c.pending) > 0 && c.pending[0].isDone {
		c.first, c.pending = c.first+1, c.pending[1:]
	}
	event.Term = n.hostTerm
	n.trace(event)
}
