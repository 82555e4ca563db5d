package vsr_test

import (
	"fmt"
	"strconv"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// move is one step of a run: of the fair schedule, of a scenario, or a deviation.
type move struct {
	*action
	at      vsr.ID // 0 in a scenario: every replica
	n       int    // of a restart: how many pending writes become durable
	side    idSet  // the replicas that a scenario's step names
	message *vsr.Message
}

type action struct {
	name     string
	run      func(*world, move)
	forGroup bool // it needs no replica
}

// The actions of the fair schedule.
var (
	doDeliver = &action{name: "deliver", run: func(w *world, _ move) { w.receive(w.pop()) }}
	doSync    = &action{name: "sync", run: func(w *world, m move) { w.sync(m.at) }}
	doRelease = &action{name: "the delay ends", forGroup: true, run: func(w *world, _ move) {
		w.queue, w.delayed, w.slow = append(w.queue, w.delayed...), nil, 0
	}}
)

// The faults.
var (
	doLose          = &action{name: "lose", run: func(w *world, _ move) { w.pop() }}
	doDelay         = &action{name: "delay", run: func(w *world, _ move) { w.delayed = append(w.delayed, w.pop()) }}
	doHold          = &action{name: "hold", run: func(w *world, _ move) { w.held = append(w.held, w.pop()) }}
	doRepeat        = &action{name: "late copy", run: func(w *world, m move) { w.receive(m.message) }}
	doAsk           = &action{name: "ask", run: doRepeat.run}
	doSlow          = &action{name: "slow", run: func(w *world, m move) { w.slow.add(m.at) }}
	doHang          = &action{name: "hang", run: func(w *world, m move) { w.hung.add(m.at) }}
	doPause         = &action{name: "pause", run: func(w *world, m move) { w.paused.add(m.at) }}
	doIsolate       = &action{name: "isolate", run: func(w *world, m move) { w.partition(1 << m.at) }}
	doPartition     = &action{name: "partition", forGroup: true, run: func(w *world, m move) { w.partition(m.side) }}
	doRestart       = &action{name: "restart", run: func(w *world, m move) { w.crash(m.at, m.n); w.start(m.at) }}
	doWipe          = &action{name: "wipe", run: (*world).wipe}
	doCut           = &action{name: "cut", forGroup: true, run: (*world).cutLinks}
	doCorruptBody   = &action{name: "corrupt-body", run: func(w *world, m move) { w.corrupt(m.at, false) }}
	doCorruptHeader = &action{name: "corrupt-header", run: func(w *world, m move) { w.corrupt(m.at, true) }}
	doTimeout       = &action{name: "timeout", run: func(w *world, m move) { w.input(m.at, func(n *host) { n.core.ForceViewChange() }) }}
	doHeal          = &action{name: "heal", forGroup: true, run: (*world).heal}
)

// The requests, and time.
var (
	doTick     = &action{name: "tick", run: func(w *world, m move) { w.input(m.at, func(n *host) { n.ticks++; n.core.Tick() }) }}
	doPropose  = &action{name: "propose", run: func(w *world, m move) { w.propose(m.at, 0) }}
	doRead     = &action{name: "read", run: (*world).read}
	doSnapshot = &action{name: "snapshot", run: (*world).snapshot}
	doJoin     = &action{name: "join", run: func(w *world, m move) { w.format(m.at, vsr.Joiner(m.at, "")) }}
	doAdd      = &action{name: "add", run: func(w *world, m move) { w.change(m.at, vsr.Learner) }}
	doDemote   = &action{name: "demote", run: doAdd.run}
	doPromote  = &action{name: "promote", run: func(w *world, m move) { w.change(m.at, vsr.Voter) }}
	doRemove   = &action{name: "remove", run: func(w *world, m move) { w.change(m.at, 0) }}
	doTransfer = &action{name: "transfer", run: func(w *world, m move) { w.transfer(m.at) }}

	// doStep runs the next step of the scenario.
	doStep = &action{name: "step", forGroup: true, run: func(w *world, _ move) {
		m := w.agenda[0]
		w.agenda = w.agenda[1:]
		w.run(m)
	}}
)

func (w *world) run(m move) {
	if m.at != 0 || m.forGroup {
		m.run(w, m)
		return
	}
	for m.at = range w.ids {
		m.run(w, m)
	}
}

// describe returns the text of a move that is about to be made.
func (w *world) describe(m move) string {
	switch {
	case m.action == doStep:
		return w.describe(w.agenda[0])
	case m.message != nil:
		return fmt.Sprintf("%s %s -> %s %s", m.name, letter(m.message.From), letter(m.at), w.checks.ns.message(m.message))
	case m.side != 0:
		return m.name + " " + m.side.String()
	case m.at == 0:
		return m.name
	case m.action == doRestart && len(w.hosts[m.at].disk.pending) > 0:
		return fmt.Sprintf("restart %s with %d of %d pending writes", letter(m.at), m.n, len(w.hosts[m.at].disk.pending))
	}
	return m.name + " " + letter(m.at)
}

func (w *world) receive(m *vsr.Message) {
	switch {
	case w.cut[m.From].has(m.To):
	case w.paused.has(m.To):
		w.held = append(w.held, m)
	default:
		w.input(m.To, func(n *host) { w.step(n, m) })
	}
}

// partition cuts the links between some replicas and all others.
func (w *world) partition(side idSet) {
	for id := range vsr.ID(len(w.cut)) {
		if side.has(id) {
			w.cut[id] |= ^side
		} else {
			w.cut[id] |= side
		}
	}
}

// cutLinks cuts the links among some replicas. They still reach the others.
func (w *world) cutLinks(m move) {
	for id := range w.ids {
		if m.side.has(id) {
			w.cut[id] |= m.side
		}
	}
}

// heal ends all faults, and starts the replicas that are down.
func (w *world) heal(move) {
	clear(w.cut[:])
	w.paused, w.hung = 0, 0
	w.queue, w.held = append(w.queue, w.held...), nil
	for id := range w.ids {
		if w.hosts[id].core == nil {
			w.start(id)
		}
	}
}

// wipe brings a replica back under its old ID with an empty disk.
func (w *world) wipe(m move) {
	n := w.crash(m.at, 0)
	n.wiped, n.lostVote = true, n.lostVote || n.disk.record.Members.Role(m.at) == vsr.Voter
	w.format(m.at, vsr.Joiner(m.at, ""))
}

// corrupt restarts a replica with a corrupt last entry: its body, and perhaps its header.
func (w *world) corrupt(id vsr.ID, header bool) {
	if slots := w.crash(id, 0).disk.slots; len(slots) > 0 {
		last := &slots[len(slots)-1]
		last.bodyBad, last.headerBad = true, last.headerBad || header
	}
	w.start(id)
}

// propose gives a replica a new command, if it is a primary.
func (w *world) propose(id vsr.ID, time int64) {
	if !w.hosts[id].status.Serving {
		return
	}
	w.input(id, func(n *host) {
		body := strconv.AppendUint([]byte{'c'}, w.commands+1, 10)
		if _, err := n.core.Propose(vsr.Batch{Kind: vsr.KindUser, Count: 1, Time: time, Body: body}); err == nil {
			w.commands++
		}
	})
}

func (w *world) read(m move) {
	w.input(m.at, func(n *host) {
		if token := w.reads + 1; n.core.ReadIndex(token) == nil || n.core.ReadIndexAtBackup(token, true) == nil {
			w.props().asked(token)
			w.reads, w.readsHash = token, mixHash(w.readsHash, uint64(w.checks.reads[token]))
		}
	})
}

// snapshot takes a snapshot of all that a replica has applied, if the replica allows that.
func (w *world) snapshot(m move) {
	w.input(m.at, func(n *host) {
		if s, ok := n.core.SnapshotAt(n.applied); ok {
			payload := []byte{byte(n.applied)}
			s.Size, s.Sum = 1, vsr.BodySum(payload)
			n.disk.snapshots = append(n.disk.snapshots, image{Snapshot: s, payload: payload})
			n.core.Snapshotted(s)
		}
	})
}

// change asks the primary for a membership change.
func (w *world) change(id vsr.ID, role vsr.Role) {
	w.request(func(n *host) error { return n.core.Change(id, role, "", n.status.Members.Lineage) })
}

func (w *world) transfer(to vsr.ID) {
	w.request(func(n *host) error { return n.core.Transfer(to) })
}

// request calls the primary, if there is one.
func (w *world) request(call func(*host) error) {
	w.input(w.primary(), func(n *host) {
		if err := call(n); err != nil {
			w.refusals++
			w.note("    %s refuses: %s", letter(n.status.ID), errText(err))
		}
	})
}

// primary returns the replica that serves the highest view, or 0.
func (w *world) primary() (best vsr.ID) {
	for id := range w.ids {
		if st := &w.hosts[id].status; st.Serving && (best == 0 || st.View > w.hosts[best].status.View) {
			best = id
		}
	}
	return best
}
