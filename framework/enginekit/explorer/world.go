package explorer

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// setup is what all replays of a run have in common.
type setup struct {
	spec  protocol.Spec
	codec *codec.Codec
	seed  uint64
}

func (s setup) size() int {
	if s.seed%5 == 0 {
		return 5
	}
	return 3
}

// padding makes the commands of some runs so large that each fills a message. Bugs such as that of figure 8
// in the Raft paper need a follower that has only a part of the leader's entries.
func (s setup) padding() int {
	if s.seed%3 == 0 {
		return 4 << 20
	}
	return 0
}

type action uint8

const (
	deliver action = iota
	tick           // until the replica sends something, or event.count ticks have passed
	propose
	read
	sync
	cutPower // and restart at once: a replica that is down looks like one whose messages are lost
	snapshot // and keep event.count entries before it
)

// An event is one step of a run. It still makes sense if earlier events are removed, or else it does nothing.
type event struct {
	id     int
	action action
	at     protocol.ID
	count  int
	// A delivery takes the message with this sender and name that was sent in the event "cause". If there is none, it takes the newest.
	from  protocol.ID
	name  string
	cause int
	// isSlow leaves the replica's write unfinished. Otherwise an event ends with a sync, if one is due.
	isSlow bool
	// keepsWrite lets an unfinished write survive a power cut.
	keepsWrite bool
}

// A message is on its way.
type message struct {
	node.Packet
	from  protocol.ID
	cause int
	// step is the message's place in the diagram, if there is one.
	step int
	// isLost is only for the walk: a replay does not deliver the message anyway.
	isLost bool
}

type replica struct {
	id      protocol.ID
	node    *node.Node
	history node.History
	disk    node.Stored
	writing *node.Record
	starts  uint64
	shown   node.Status
	reads   []pendingRead
}

// world is a group with its network and clients.
type world struct {
	setup
	members  []engine.NodeID
	replicas []*replica
	messages []*message // oldest first
	events   []event    // those that did something
	now      int        // the id of the current event
	checks
	story *story // nil unless the run is to be told
}

func newWorld(s setup, told *story) *world {
	w := &world{setup: s, checks: newChecks(), story: told}
	for i := range s.size() {
		w.replicas = append(w.replicas, &replica{id: protocol.ID(i + 1)})
		w.members = append(w.members, engine.NodeID(name(protocol.ID(i+1))))
	}
	for _, r := range w.replicas {
		w.start(r)
		w.finishWrites(r)
	}
	return w
}

func name(id protocol.ID) string { return fmt.Sprintf("n%d", id) }

func (w *world) start(r *replica) {
	r.starts++
	n, err := node.Open(node.Config{
		New: w.spec.New, Codec: w.codec, Members: w.members, Self: r.id, MessageBytesMax: 64 << 20, Padding: w.padding(),
		Rand: rand.New(rand.NewPCG(w.seed, uint64(r.id)<<32|r.starts)),
	}, r.disk)
	if err != nil {
		w.violate("durability", "%s cannot start: %v", name(r.id), err)
		return
	}
	r.node, r.history, r.writing, r.reads = n, node.History{}, nil, nil
	w.collect(r)
}

// apply makes an event happen, and reports whether it did anything.
func (w *world) apply(e event) bool {
	if w.violation != nil {
		return false
	}
	r := w.replicas[e.at-1]
	w.now = e.id
	if !w.begin(r, e) {
		return false
	}
	w.events = append(w.events, e)
	w.collect(r)
	if !e.isSlow {
		w.finishWrites(r)
	} else if r.writing != nil {
		w.story.note(r.id, "its write is not synced yet")
	}
	return true
}

func (w *world) begin(r *replica, e event) bool {
	leads := r.node.Status().Role == protocol.Leader
	switch {
	case e.action == deliver:
		return w.deliver(r, e)
	case e.action == tick:
		w.tick(r, e.count)
	case e.action == propose && leads:
		p := w.newProposal(r.id)
		w.story.begin(r.id, "gets the command "+string(p.Data))
		r.node.Propose([]engine.Proposal{p})
	case e.action == read && leads:
		w.story.begin(r.id, "gets a read")
		r.reads = append(r.reads, pendingRead{round: r.node.Read(), floor: w.seen})
	case e.action == sync && r.writing != nil:
		w.story.begin(r.id, "finishes its write")
	case e.action == cutPower:
		if r.writing != nil && e.keepsWrite {
			r.disk.Records = append(r.disk.Records, *r.writing)
		}
		w.story.cutPower(r.id, r.writing != nil && !e.keepsWrite)
		w.forgetClientsOf(r.id)
		w.start(r)
	case e.action == snapshot && r.history.Last() > r.history.Snapshot.Index:
		s := r.history.Describe(r.history.Last())
		r.store(s)
		r.history.Trim(s, node.Keep{Entries: e.count, Bytes: 1 << 20})
		r.node.Trim(s, r.history.Trimmed())
		w.story.begin(r.id, fmt.Sprintf("takes a snapshot at index %d, and trims its log up to %d", s.Index, r.history.Trimmed()))
	default:
		return false
	}
	return true
}

func (w *world) tick(r *replica, most int) {
	w.story.begin(r.id, "")
	before, ticks := len(w.messages), 0
	for ; ticks < most && len(w.messages) == before && r.node.Err() == nil; ticks++ {
		wasWriting := r.node.IsWriting()
		r.node.Tick()
		w.collect(r)
		if !wasWriting && r.node.IsWriting() {
			ticks++
			break
		}
	}
	w.story.waited(ticks)
}

func (w *world) deliver(r *replica, e event) bool {
	found := -1
	for i, m := range w.messages {
		if m.To == e.at && m.from == e.from && m.Name == e.name {
			found = i
			if m.cause == e.cause {
				break
			}
		}
	}
	if found < 0 {
		return false
	}
	m := w.messages[found]
	w.messages = slices.Delete(w.messages, found, found+1)
	decoded, err := node.Decode(w.codec, m.from, m.Data)
	if err != nil {
		panic(err) // the kit has encoded it
	}
	w.story.receive(m, decoded.Body)
	if m.Snapshot == nil {
		r.node.Step(decoded)
		return true
	}
	s := *m.Snapshot
	s.IsReceived = true
	if s.Index > r.history.Last() {
		r.store(s)
	}
	r.node.StepSnapshot(decoded, s)
	return true
}

// store adds a snapshot to the disk, in place of one with the same index.
func (r *replica) store(s node.Snapshot) {
	all := slices.DeleteFunc(r.disk.Snapshots, func(o node.Snapshot) bool { return o.Index == s.Index })
	r.disk.Snapshots = append(all, s)
	slices.SortFunc(r.disk.Snapshots, func(a, b node.Snapshot) int { return int(a.Index) - int(b.Index) })
}

// writesMax ends a replica that writes again after each sync.
const writesMax = 1000

func (w *world) finishWrites(r *replica) {
	for i := 0; r.writing != nil && w.violation == nil; i++ {
		if i == writesMax {
			w.violate("progress", "%s writes without end", name(r.id))
		}
		r.disk.Records, r.writing = append(r.disk.Records, *r.writing), nil
		r.node.Synced()
		w.collect(r)
	}
}

// collect does what a replica has output, and checks it.
func (w *world) collect(r *replica) {
	if w.violation != nil {
		return
	}
	out := r.node.Take()
	if out.Record != nil {
		r.writing = out.Record
		w.story.write(out.Record)
	}
	if out.KeepFrom != 0 {
		r.disk.Records = slices.DeleteFunc(r.disk.Records, func(x node.Record) bool { return x.Number < out.KeepFrom })
		r.disk.Snapshots = slices.DeleteFunc(r.disk.Snapshots, func(s node.Snapshot) bool { return s.Index < r.history.Snapshot.Index })
	}
	w.checkStatus(r)
	for _, p := range out.Packets {
		m := &message{Packet: p, from: r.id, cause: w.now}
		w.messages = append(w.messages, m)
		w.story.send(m)
	}
	w.checkCommitted(r, out.Committed)
	w.checkOutcomes(r, out.Outcomes)
	w.checkReads(r, out.Reads)
	if err := r.node.Err(); err != nil {
		w.violate("rule", "%s stops: %v", name(r.id), err)
	}
	if slices.ContainsFunc(out.Committed, func(c node.Committed) bool { return c.IsSnapshot }) {
		r.node.Trim(r.history.Snapshot, r.history.Trimmed())
		w.collect(r)
	}
}
