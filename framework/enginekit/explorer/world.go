package explorer

import (
	"bytes"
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
	// chatter has the names of the messages that followers exchange while nothing happens. See findChatter.
	chatter []string
	seed    uint64
}

var sizes = [...]int{5, 3, 3, 3, 4, 5, 3, 3, 2, 3, 5, 3, 3, 1, 5, 3, 3, 4, 3, 5}

func (s setup) size() int { return sizes[s.seed%uint64(len(sizes))] }

func (s setup) majority() int { return s.size()/2 + 1 }

// padding makes the commands of some runs so large that each fills a message. Bugs such as that of figure 8
// in the Raft paper need a follower that has only a part of the leader's entries.
func (s setup) padding() int {
	if s.seed%3 == 0 {
		return 4 << 20
	}
	return 0
}

// isChatter reports whether a message neither ends a wait nor takes a step of the walk.
// Some runs treat chatter like all other messages, because a bug may depend on its order.
func (s setup) isChatter(m *message) bool {
	return s.seed%7 != 0 && m.Snapshot == nil && m.Values == 0 && slices.Contains(s.chatter, m.Name)
}

// An action is one of the things that package runner does with a replica.
type action uint8

const (
	deliver action = iota
	tick           // until the replica writes or sends more than chatter, or event.count ticks have passed
	outlast        // like tick, but a leader's messages do not end the wait
	propose        // event.count commands, or one
	read
	sync     // finish a write
	stall    // the disk hangs for so long that the replica gives up on its clients
	cutPower // and restart at once: a replica that is down looks like one whose messages are lost
	snapshot // event.behind entries before the last that is committed, and keep event.count entries before it
	handOver // to event.to
	endHandover
)

// An event is one step of a run. It still makes sense if earlier events are removed, or else it does nothing.
type event struct {
	id            int
	action        action
	at, to        protocol.ID
	count, behind int
	// A delivery takes the message with this sender, name, cause and place. If there is none, it takes
	// the first with this cause, or else the newest.
	from         protocol.ID
	name         string
	cause, place int
	// isSlow leaves the replica's next write unfinished. Otherwise an event ends with all syncs that are due.
	isSlow bool
	// isBatched does not even begin that write, so the replica's next event shares it.
	isBatched bool
	// keepsWrite lets an unfinished write survive a power cut.
	keepsWrite bool
}

// A message is on its way.
type message struct {
	node.Packet
	from protocol.ID
	// cause is the event that has sent the message, and place counts that event's messages.
	cause, place int
	// term is the receiver's at that time.
	term engine.Term
	// step is the message's place in the diagram, if there is one.
	step int
	// isLate is only for the walk, which keeps the message for a bad moment.
	isLate bool
}

func (m *message) delivery() event {
	return event{action: deliver, at: m.To, from: m.from, name: m.Name, cause: m.cause, place: m.place}
}

type replica struct {
	id      protocol.ID
	node    *node.Node
	history node.History
	disk    node.Stored
	writing *node.Record
	// isBatching is set while the output of its last event has not been collected.
	isBatching bool
	starts     uint64
	shown      node.Status
	reads      []pendingRead
	// readAt is the highest index of a read that it has confirmed since its start.
	readAt engine.Position
}

func (r *replica) leads() bool { return r.shown.Role == protocol.Leader }

func (r *replica) needsSync() bool { return r.writing != nil || r.isBatching }

// world is a group with its network and clients.
type world struct {
	setup
	members  []engine.NodeID
	replicas []*replica
	messages []*message // oldest first
	events   []event    // those that did something
	// now is the id of the current event, which has sent so many messages.
	now, sent int
	checks
	reached reached
	story   *story // nil unless the run is to be told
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
	r.node, r.history, r.writing, r.reads, r.readAt = n, node.History{}, nil, nil, 0
	w.collect(r)
}

// apply makes an event happen, and reports whether it did anything.
func (w *world) apply(e event) bool {
	if w.violation != nil {
		return false
	}
	r := w.replicas[e.at-1]
	w.now, w.sent = e.id, 0
	if !w.begin(r, e) {
		return false
	}
	w.events = append(w.events, e)
	if e.isBatched {
		r.isBatching = true
		w.story.note(r.id, "handles its next event before it writes or sends")
		return true
	}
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
	case e.action == tick, e.action == outlast && leads:
		w.tick(r, e)
	case e.action == propose && r.node.TakesProposals():
		batch := w.newProposals(r.id, max(1, e.count))
		w.story.propose(r.id, batch)
		r.node.Propose(batch)
	case e.action == read && leads:
		w.story.begin(r.id, "gets a read")
		r.reads = append(r.reads, pendingRead{round: r.node.Read(), floor: w.seen})
	case e.action == sync && r.needsSync():
		w.story.begin(r.id, "finishes a write")
		r.finishWrite()
	case e.action == stall && leads:
		w.story.begin(r.id, "is suspended for a while, because its disk hangs")
		r.node.Suspend(true)
		w.collect(r)
		r.node.Suspend(false)
	case e.action == cutPower:
		if r.writing != nil && e.keepsWrite {
			r.disk.Records = append(r.disk.Records, *r.writing)
		}
		w.story.cutPower(r.id, r.writing != nil && !e.keepsWrite)
		w.forgetClientsOf(r.id)
		w.start(r)
	case e.action == snapshot && r.history.Last() > r.history.Snapshot.Index+uint64(e.behind):
		s := r.history.Describe(r.history.Last() - uint64(e.behind))
		r.store(s)
		r.history.Trim(s, node.Keep{Entries: e.count, Bytes: 1 << 20})
		r.node.Trim(s, r.history.Trimmed())
		w.story.begin(r.id, fmt.Sprintf("takes a snapshot at index %d, and trims its log up to %d", s.Index, r.history.Trimmed()))
	case e.action == handOver && leads && e.to != r.id && r.node.CanCampaign():
		w.story.handOver(r.id, e.to)
		r.node.BeginHandover(e.to)
	case e.action == endHandover && r.node.EndHandover():
		w.story.begin(r.id, "gives up the transfer")
	default:
		return false
	}
	return true
}

// tick lets a replica wait. Only the messages of its last tick arrive.
func (w *world) tick(r *replica, e event) {
	w.story.begin(r.id, "")
	before, ticks := len(w.messages), 0
	for isOver := false; !isOver && ticks < e.count && w.violation == nil; ticks++ {
		w.messages = w.messages[:before]
		wasWriting := r.node.IsWriting()
		r.node.Tick()
		w.collect(r)
		switch {
		case !wasWriting && r.node.IsWriting():
			isOver = true
		case e.action == outlast:
			isOver = !r.leads()
		default:
			isOver = slices.ContainsFunc(w.messages[before:], func(m *message) bool { return !w.isChatter(m) })
		}
	}
	w.story.waited(ticks)
}

// take removes the message of a delivery from the network. It returns nil if there is none.
func (w *world) take(e event) *message {
	found := -1
	for i, m := range w.messages {
		if m.To != e.at || m.from != e.from || m.Name != e.name {
			continue
		}
		if found < 0 || w.messages[found].cause != e.cause || m.cause == e.cause && m.place == e.place {
			found = i
		}
	}
	if found < 0 {
		return nil
	}
	m := w.messages[found]
	w.messages = slices.Delete(w.messages, found, found+1)
	return m
}

func (w *world) deliver(r *replica, e event) bool {
	m := w.take(e)
	if m == nil {
		return false
	}
	decoded, err := node.Decode(w.codec, m.from, m.Data)
	if err != nil {
		panic(err) // the kit has encoded it
	}
	if m.Snapshot != nil && r.needsSync() { // see node.Node.StepSnapshot
		w.story.begin(r.id, "finishes its writes")
		w.collect(r)
		w.finishWrites(r)
	}
	w.story.receive(m, decoded.Body)
	w.reached.delivery(m.Name)
	w.reached.note(lateMessage, r.shown.Term > m.term && r.shown.Role != protocol.Follower)
	if m.Snapshot == nil {
		r.node.Step(decoded)
		return true
	}
	s := *m.Snapshot
	s.IsReceived = true
	if s.Index > r.history.Last() {
		r.store(s)
	}
	trimmed, conflicts := r.node.Trimmed(), r.node.Last() >= s.Index && !w.holds(r, s.Index)
	r.node.StepSnapshot(decoded, s)
	w.reached.note(install, r.node.Trimmed() > trimmed)
	w.reached.note(installOverConflict, r.node.Trimmed() > trimmed && conflicts)
	return true
}

// holds reports whether a replica seems to have the committed entry at an index. No check depends on it.
func (w *world) holds(r *replica, index uint64) bool {
	if index <= r.node.Trimmed() || index > uint64(len(w.log)) {
		return true
	}
	has, want := r.node.At(index), &w.log[index-1]
	return bytes.Equal(has.Value, want.value) && (len(want.value) > 0 || has.Term >= want.term)
}

// store adds a snapshot to the disk, in place of one with the same index.
func (r *replica) store(s node.Snapshot) {
	all := slices.DeleteFunc(r.disk.Snapshots, func(o node.Snapshot) bool { return o.Index == s.Index })
	r.disk.Snapshots = append(all, s)
	slices.SortFunc(r.disk.Snapshots, func(a, b node.Snapshot) int { return int(a.Index) - int(b.Index) })
}

func (r *replica) finishWrite() {
	if r.writing != nil {
		r.disk.Records, r.writing = append(r.disk.Records, *r.writing), nil
		r.node.Synced()
	}
}

// writesMax ends a replica that writes again after each sync.
const writesMax = 1000

func (w *world) finishWrites(r *replica) {
	for i := 0; r.writing != nil && w.violation == nil; i++ {
		if i == writesMax {
			w.violate(progress, "%s writes without end", name(r.id))
		}
		r.finishWrite()
		w.collect(r)
	}
}

// collect does what a replica has output, and checks it.
func (w *world) collect(r *replica) {
	if w.violation != nil {
		return
	}
	out := r.node.Take()
	r.isBatching = false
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
		m := &message{Packet: p, from: r.id, cause: w.now, place: w.sent, term: w.replicas[p.To-1].shown.Term}
		w.sent++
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
