package vsrsim

import (
	"math/bits"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// network holds the messages in flight and the cut links.
type network struct {
	flights []flight
	free    []uint32
	ids     uint64

	cut   [nodesMax]uint64 // by sender: a bit for each receiver that it cannot reach
	epoch uint32           // number of the current cut, so that the timer of a previous cut does not end the current cut
	last  [nodesMax][nodesMax]uint64
	load  [nodesMax][nodesMax]uint16

	old     [64]vsr.Message // some earlier messages, to be replayed
	oldNext int

	// By receiver: the last StartViews and the last votes sent to it.
	views, votes [nodesMax][]vsr.Message
}

type flight struct {
	m     vsr.Message
	sent  uint64
	id    uint64
	view  vsr.View // the receiver's view when the message was sent
	held  bool
	count bool // counts towards the link's capacity
}

func (t *network) isCut(from, to *node) bool { return t.cut[from.index]>>to.index&1 != 0 }

func (t *network) release(i uint32) {
	t.flights[i] = flight{}
	t.free = append(t.free, i)
}

// send sends a message, or loses it.
func (w *world) send(n *node, m *vsr.Message) {
	t, o, to := &w.network, &w.o, w.node(m.To)
	w.counts.Sent++
	if m.Kind == vsr.HandOver {
		w.counts.HandOvers++
	}
	if m.Kind == vsr.Commit && m.Seq == 0 {
		w.counts.LargeCommits++
	}
	t.ids++
	id := t.ids
	w.noteMessage(Sent, m, id)
	if o.OldVotes > 0 && !w.healing {
		w.replayOldVotes(to, m)
	}
	if t.isCut(n, to) {
		w.counts.Blocked++
		w.noteMessage(Dropped, m, id)
		return
	}
	if w.healing {
		w.schedule(n, to, m, id, w.delay(), false)
		return
	}
	if m.Kind == vsr.StartView && to.firstStartView == nil && to.isWaiting() {
		to.firstStartView = new(*m)
	}
	if m.Kind == vsr.StartView && o.OldViews > 0 {
		t.rememberStartView(to, m)
	}
	if w.dNet.chance(o.Loss) {
		w.counts.Lost++
		w.noteMessage(Dropped, m, id)
		return
	}
	if o.Capacity > 0 && int(t.load[n.index][to.index]) >= o.Capacity {
		w.counts.Overflowed++
		w.noteMessage(Dropped, m, id)
		return
	}
	if d, held := w.holdBack(m); held {
		w.counts.Held++
		w.schedule(n, to, m, id, d, true)
	} else {
		w.schedule(n, to, m, id, w.delay(), false)
	}
	if w.dNet.chance(o.Duplicate) {
		w.counts.Duplicated++
		w.schedule(n, to, m, id, w.delay()+w.delay(), true)
	}
	if o.Replay > 0 {
		w.replay(m)
	}
}

// noteMessage reports a message to the observer. Unlike world.note, it does not add the
// event to the run's hash.
func (w *world) noteMessage(k EventKind, m *vsr.Message, id uint64) {
	if w.observe == nil {
		return
	}
	w.observe(&Event{At: w.now, Kind: k, Replica: m.From, Peer: m.To, Message: m.Kind, View: m.View, Op: m.Op, ID: id})
}

func (w *world) delay() uint64 { return w.o.DelayMin + w.dNet.spread(w.o.DelayMean) }

// holdBack decides whether a message gets a long delay. Messages of a view change get a
// long delay more often than others, so that some of them arrive several views later.
func (w *world) holdBack(m *vsr.Message) (uint64, bool) {
	p := w.o.Hold
	switch m.Kind {
	case vsr.StartViewChange, vsr.DoViewChange, vsr.Notice, vsr.StartView, vsr.HandOver, vsr.NewState, vsr.PrepareOK, vsr.RecoveryResponse, vsr.Recovery:
		p = max(p, w.o.HoldVotes)
	}
	if !w.dHold.chance(p) {
		return 0, false
	}
	return w.delay() + w.dHold.below(w.ticks(w.o.HoldTicks)), true
}

// replay stores some messages and from time to time sends a stored one again.
func (w *world) replay(m *vsr.Message) {
	t := &w.network
	if w.dReplay.pick(4) == 0 {
		t.old[t.oldNext] = *m
		t.oldNext = (t.oldNext + 1) % len(t.old)
	}
	if !w.dReplay.chance(w.o.Replay) {
		return
	}
	again := &t.old[w.dReplay.pick(len(t.old))]
	if again.Kind == vsr.KindInvalid {
		return
	}
	from, to := w.node(again.From), w.node(again.To)
	if t.isCut(from, to) {
		return
	}
	w.counts.Replayed++
	t.ids++
	w.schedule(from, to, again, t.ids, w.delay(), true)
}

// schedule schedules a message's arrival. If ownDelay is set, later messages on the
// same link may overtake this one.
func (w *world) schedule(from, to *node, m *vsr.Message, id, d uint64, ownDelay bool) {
	t := &w.network
	var i uint32
	if k := len(t.free); k > 0 {
		i = t.free[k-1]
		t.free = t.free[:k-1]
	} else {
		i = uint32(len(t.flights))
		t.flights = append(t.flights, flight{})
	}
	f := &t.flights[i]
	*f = flight{m: *m, sent: w.now, id: id, view: to.where.View, held: ownDelay, count: !ownDelay}
	at := w.now + d
	if !ownDelay {
		t.load[from.index][to.index]++
		if w.o.Fifo {
			at = max(at, t.last[from.index][to.index])
			t.last[from.index][to.index] = at
		}
	}
	w.after(at-w.now, timer{kind: messageDue, arg: i})
}

// fill reads the parts of a message that are on disk. If that fails it returns false,
// and the message is dropped.
func (w *world) fill(n *node, m *vsr.Message) bool {
	if m.Kind == vsr.Chunk {
		return w.fillChunk(n, m)
	}
	copied := false
	for i := range m.Entries {
		e := &m.Entries[i]
		if e.Body != nil || e.Size == 0 {
			continue
		}
		body, ok := w.read(n, e.Op, e.Checksum)
		if !ok {
			n.r.Damaged(e.Op, e.Checksum)
			return false
		}
		if !copied {
			m.Entries = append([]vsr.Entry(nil), m.Entries...)
			copied = true
		}
		m.Entries[i].Body = body
	}
	return true
}

// deliver handles the arrival of a message.
func (w *world) deliver(i uint32) {
	f := &w.network.flights[i]
	to := w.node(f.m.To)
	if f.count {
		w.network.load[f.m.From-1][to.index]--
	}
	switch {
	case !to.up || w.healing && w.network.isCut(w.node(f.m.From), to):
		w.network.release(i)
	case to.paused && len(to.inbox) < 4096:
		to.inbox = append(to.inbox, i)
	case to.paused:
		w.network.release(i)
	default:
		w.arrive(to, i)
	}
}

// arrive passes a message to its receiver.
func (w *world) arrive(n *node, i uint32) {
	f := w.network.flights[i]
	w.network.release(i)
	w.counts.Delivered++
	if f.held {
		switch now := n.where.View; {
		case now > f.view+1:
			w.counts.HeldVeryLate++
			fallthrough
		case now > f.view:
			w.counts.HeldLate++
		}
	}
	m := &f.m
	if !f.held {
		n.contact.heardAt[m.From-1] = max(n.contact.heardAt[m.From-1], w.now)
	}
	w.mix(uint64(m.Kind)<<56 | uint64(m.From)<<48 | uint64(m.To)<<40 | f.id&0xffffffff)
	w.mix(uint64(m.View)<<24 ^ uint64(m.Op))
	if w.observe != nil {
		w.observe(&Event{At: w.now, Kind: Arrived, Replica: m.To, Peer: m.From, Message: m.Kind, View: m.View, Op: m.Op, ID: f.id, SentAt: f.sent})
	}
	n.r.Step(m)
	w.perform(n)
	w.proposeQueued(n)
}

// resume continues a paused process and hands it everything that arrived meanwhile.
func (w *world) resume(n *node) {
	if !n.paused {
		return
	}
	n.paused = false
	w.note(Event{Kind: Resumed, Replica: n.id})
	n.r.Full(n.full)
	w.perform(n)
	if !w.clientsStopped && w.o.Reads > 0 {
		w.startRead(n) // before the process learns what happened meanwhile
		w.startBackupRead(n)
	}
	if t := n.flushedTicket; t != 0 {
		n.flushedTicket = 0
		w.reportFlush(n, t)
	}
	if n.snapshotFinished {
		n.snapshotFinished = false
		w.snapshotDone(n)
	}
	inbox := n.inbox
	n.inbox = nil
	for _, i := range inbox {
		if w.failure != nil || w.check.violation != nil || !n.up {
			return
		}
		w.arrive(n, i)
	}
}

// startPartition cuts links at random: between one node and the rest, between two
// groups of nodes, some single links, or all links except those of one node. Or it
// silences one node, often the primary. With the option OneWay, a cut may block only one
// direction.
func (w *world) startPartition() {
	t, d, k := &w.network, w.dCut, len(w.nodes)
	w.counts.Partitions++
	t.cut = [nodesMax]uint64{}
	t.epoch++
	all := uint64(1)<<k - 1
	oneway := w.o.OneWay && d.pick(2) == 0
	switch d.pick(6) {
	case 0:
		t.split(1<<d.pick(k), all, oneway, d)
	case 1:
		t.split(d.below(1<<k), all, oneway, d)
	case 2: // partial connectivity: single links
		for range 1 + d.pick(k) {
			a, b := d.pick(k), d.pick(k)
			t.cutLink(a, b)
			if !oneway {
				t.cutLink(b, a)
			}
		}
	case 3: // a star: only the links of one node, the hub, remain
		hub := d.pick(k)
		for a := range k {
			if a != hub {
				t.cut[a] = all &^ (1<<hub | 1<<a)
			}
		}
	case 4: // a node that cannot receive or cannot send
		t.silence(d.pick(k), k, w.o.OneWay, d)
	case 5:
		victim := d.pick(k)
		if p := w.leader(d); p != nil {
			victim = p.index
		}
		t.silence(victim, k, w.o.OneWay, d)
	}
	if oneway || w.o.OneWay && t.asymmetric(k) {
		w.counts.OneWayCuts++
	}
	w.noteCuts()
}

func (w *world) noteCuts() {
	for a, n := range w.nodes {
		for s := w.network.cut[a]; s != 0; s &= s - 1 {
			w.note(Event{Kind: Cut, Replica: n.id, Peer: vsr.ID(bits.TrailingZeros64(s) + 1)})
		}
	}
}

func (t *network) cutLink(a, b int) {
	if a != b {
		t.cut[a] |= 1 << b
	}
}

// split cuts the links between two sides, or only those in one direction.
func (t *network) split(side, all uint64, oneway bool, d *rng) {
	flip := d.pick(2) == 0
	for a := 0; all>>a != 0; a++ {
		in := side>>a&1 != 0
		if oneway && in == flip {
			continue
		}
		if in {
			t.cut[a] |= all &^ side
		} else {
			t.cut[a] |= side
		}
	}
}

// silence isolates one node. If oneway is set, the node can still either send or
// receive.
func (t *network) silence(a, k int, oneway bool, d *rng) {
	how := 0
	if oneway {
		how = 1 + d.pick(2)
	}
	for b := range k {
		if how != 1 {
			t.cutLink(a, b)
		}
		if how != 2 {
			t.cutLink(b, a)
		}
	}
}

func (t *network) asymmetric(k int) bool {
	for a := range k {
		for b := range k {
			if t.cut[a]>>b&1 != t.cut[b]>>a&1 {
				return true
			}
		}
	}
	return false
}

// endCut restores all links, unless another cut has begun since.
func (w *world) endCut(epoch uint32) {
	if epoch == w.network.epoch && !w.healing {
		w.network.cut = [nodesMax]uint64{}
		w.note(Event{Kind: Joined})
	}
}
