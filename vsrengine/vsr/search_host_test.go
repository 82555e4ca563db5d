package vsr_test

import (
	"slices"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// host runs one replica in the search. It does what "cluster" does in a script, with the same disk and
// the same checks, but formats no text.
type host struct {
	hostState
	status vsr.Status // after the last Output
	hash   uint64     // of hostState; 0 if it is not computed
}

type hostState struct {
	core         *vsr.Replica // nil while the replica is down
	disk         disk
	boots, ticks uint64
	applied      vsr.Op
	wiped        bool
	lostVote     bool // it was a voter when it was wiped, and has given no Proof since
}

// input calls a running replica and carries out its Output. The replica's random numbers depend only on
// its ID and its clock.
func (w *world) input(id vsr.ID, call func(*host)) {
	if !w.isRunning(id) {
		return
	}
	n := w.own(id)
	w.inputs++
	w.pcg.Seed(mixHash(0, uint64(id), n.ticks), 0)
	call(n)
	before := n.status
	for out := n.core.Take(); !out.IsEmpty(); out = n.core.Take() {
		w.perform(n, out, &before)
	}
	n.status = n.core.Status()
	w.checkStatus(n, &before)
}

// step passes a message to a replica. In memory mode no write shows which entries it has taken.
func (w *world) step(n *host, m *vsr.Message) {
	n.core.Step(m)
	for i := range m.Entries {
		if h, ok := n.core.Held(m.Entries[i].Op); ok && w.cfg.Memory {
			w.props().durable(m.To, h.Checksum)
		}
	}
}

// perform carries out one Output, in the order that vsr.Output prescribes.
func (w *world) perform(n *host, out *vsr.Output, before *vsr.Status) {
	p, id := w.props(), n.status.ID
	from := sender{disk: &n.disk, memory: w.cfg.Memory, was: n.status, is: n.core.Status()}
	w.send(n, out.Send, &from)
	for i := range out.Persist {
		switch x := &out.Persist[i]; x.Kind {
		case vsr.WriteEntry:
			w.learn(&x.Entry)
			p.header(&x.Entry.Header)
		case vsr.WriteRecord:
			p.recordChanges(id, x.Record)
		}
	}
	n.disk.pending = append(n.disk.pending, out.Persist...)
	w.send(n, out.Promise, &from)
	if s := out.Install; s != nil {
		p.installed(id, s)
		n.applied = s.Header.Op
		w.note("    %s installs the snapshot at op %d", letter(id), n.applied)
	}
	for _, e := range out.Apply {
		if !w.readBody(n, &e) {
			n.core.Reapply(e.Op)
			break
		}
		if w.cfg.Memory {
			p.durable(id, e.Checksum)
		}
		p.applied(id, n.applied, &e.Header, before)
		if from.is.Phase == vsr.Normal && from.is.Primary == id {
			p.acknowledged(&e.Header, from.is.View)
		}
		if n.applied++; w.tracing {
			w.note("    %s applies %s", letter(id), p.ns.of(&e.Header))
		}
	}
	for _, r := range out.Reads {
		p.answered(r)
	}
	n.status = from.is
}

func (w *world) send(n *host, ms []vsr.Message, from *sender) {
	for _, m := range ms {
		if w.readData(n, &m) {
			w.checkMessage(n, m, from)
			w.post(&m)
		}
	}
}

// checkMessage passes a copy of a message to the checks, and adapts them to two cases that no script has.
func (w *world) checkMessage(n *host, m vsr.Message, from *sender) {
	p := w.props()
	switch {
	case m.Kind == vsr.Proof:
		n.lostVote = false
		if int(m.Op) > len(p.history) { // a Proof names only its op, and the checks know only applied ones
			h, _, _, _ := n.core.LogAt(m.Op)
			m.Checksum = h.Checksum
		}
	case m.Kind == vsr.DoViewChange && m.Log.Snapshot > 0:
		// The snapshot may be from a later view (A32), so its header says nothing about the log of log_view.
		at := viewOp{m.Log.LogView, m.Log.Snapshot}
		if was, ok := p.linked[at]; ok {
			defer func() { p.linked[at] = was }()
		}
		delete(p.linked, at)
		defer delete(p.linked, at)
	}
	p.message(&m, from)
}

// readData completes a message from the disk. If it cannot, it tells the replica and returns false.
func (w *world) readData(n *host, m *vsr.Message) bool {
	if m.Kind == vsr.Chunk && m.Data == nil {
		payload, ok := n.disk.payload(m.Snapshot)
		if !ok {
			n.core.SnapshotLost(m.Snapshot.Header.Op)
			return false
		}
		rest := payload[min(m.Seq, uint64(len(payload))):]
		m.Data = rest[:min(len(rest), w.cfg.ChunkBytes)]
	}
	m.Entries = slices.Clone(m.Entries)
	for i := range m.Entries {
		if !w.readBody(n, &m.Entries[i]) {
			return false
		}
	}
	return true
}

func (w *world) readBody(n *host, e *vsr.Entry) (ok bool) {
	if e.InJournal() {
		if e.Body, ok = n.disk.body(e.Op, e.Checksum); !ok {
			n.core.Damaged(e.Op, e.Checksum)
			return false
		}
	}
	w.learn(e)
	return true
}

// learn lets the trace name an entry.
func (w *world) learn(e *vsr.Entry) {
	if w.tracing {
		w.checks.ns.learn(e)
	}
}

// checkStatus checks a replica after an input.
func (w *world) checkStatus(n *host, was *vsr.Status) {
	is := &n.status
	changed := is.Phase != was.Phase || is.View != was.View || is.Serving != was.Serving || is.Role != was.Role
	if !changed && is.LogView == was.LogView && is.Commit == was.Commit {
		return
	}
	if changed && w.tracing {
		w.note("    %s: %s", letter(is.ID), statusText(is))
	}
	p := w.props()
	known := *is
	if is.Phase == vsr.Recovering {
		known.Commit = is.Applied // the rest is from an answer, which a new attempt discards
	}
	p.statusChanges(known)
	if is.Phase == vsr.Halted && (!n.wiped || is.Contradicted) {
		p.fail("only a wiped replica halts", "%s: %s", letter(is.ID), is.Trouble)
	}
	if n.lostVote && is.Role == vsr.Voter && is.Phase <= vsr.ViewChange {
		p.fail("a wiped voter does not vote", "%s is a voter in view %s", letter(is.ID), is.View)
	}
}

// sync makes all pending writes of a replica durable.
func (w *world) sync(id vsr.ID) {
	w.input(id, func(n *host) {
		var last vsr.Ticket
		for len(n.disk.pending) > 0 {
			x, sealed := n.disk.complete()
			switch last = x.Ticket; {
			case x.Kind == vsr.WriteEntry:
				w.props().durable(id, x.Entry.Checksum)
			case x.Kind == vsr.WriteRecord:
				w.props().viewDurable(id, x.Record)
			case !sealed:
				n.core.SealFailed()
			}
		}
		n.core.Persisted(last)
	})
}

// crash stops a replica. The given number of its pending writes become durable, and the others are lost.
func (w *world) crash(id vsr.ID, torn int) *host {
	n, p := w.own(id), w.props()
	n.disk.crash(torn, w.cfg.Memory)
	if n.core != nil && !w.cfg.Memory {
		n.disk.executed = n.core.Executed()
	}
	n.core, n.status = nil, vsr.Status{ID: id, Phase: vsr.Retired}
	p.records[id] = *n.disk.record
	p.viewDurable(id, n.disk.record)
	for i := range n.disk.slots {
		p.durable(id, n.disk.slots[i].Checksum)
	}
	w.paused.remove(id)
	return n
}

// start runs a replica from its disk. The peers that it reaches tell it what it has promised (D18).
func (w *world) start(id vsr.ID) {
	n, cfg := w.own(id), w.cfg
	n.boots++
	cfg.ID = id
	state := n.disk.state(vsr.Nonce{Hi: uint64(id), Lo: n.boots << 32})
	core, err := vsr.New(cfg, state)
	if err != nil {
		w.note("    %s does not start: %s", letter(id), errText(err))
		return
	}
	core.PrepareForSearch(w.rng)
	n.core, n.applied = core, 0
	n.status = vsr.Status{ID: id, Phase: vsr.Retired, Members: state.Record.Members}
	if last := len(state.Snapshots) - 1; last >= 0 {
		n.applied = state.Snapshots[last].Header.Op
	}
	w.props().restarted(id)
	w.input(id, func(*host) {})
	for peer := range w.ids {
		if peer != id && w.isRunning(peer) && !w.cut[peer].has(id) {
			w.input(id, func(n *host) { n.core.Confirm(w.hosts[peer].core.Witnessed(id)) })
		}
	}
}

// format gives a stopped or new replica an empty disk with a first record, and starts it.
func (w *world) format(id vsr.ID, first *vsr.Record) {
	if w.hosts[id] == nil {
		w.hosts[id] = &host{}
	}
	w.own(id).disk = disk{record: first}
	delete(w.props().records, id)
	w.props().viewDurable(id, first)
	w.start(id)
}
