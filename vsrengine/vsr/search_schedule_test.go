package vsr_test

import "github.com/diarchy/diarchy/vsrengine/vsr"

// pendingMove returns the next move of the fair schedule: it completes all writes, and then delivers the
// oldest message. It returns false if the group is quiet. The scenario's next step is then due.
func (w *world) pendingMove() (move, bool) {
	for id := range w.ids {
		if len(w.hosts[id].disk.pending) > 0 && !(w.slow | w.hung | w.paused).has(id) {
			return move{action: doSync, at: id}, true
		}
	}
	if len(w.queue) > 0 {
		return move{action: doDeliver, at: w.queue[0].To, message: w.queue[0]}, true
	}
	if len(w.delayed) > 0 || w.slow != 0 {
		return move{action: doRelease}, true
	}
	return move{action: doStep}, false
}

// deviations lists what may happen in place of the fair schedule's next move. While the group is busy, a
// deviation must concern that move. This leaves out most runs that differ only in the order of
// independent events.
func (w *world) deviations(next move) []move {
	var out []move
	switch next.action {
	case doDeliver:
		for _, a := range []*action{doLose, doDelay, doHold} {
			out = append(out, move{action: a, at: next.at, message: next.message})
		}
		out = append(out, move{action: doIsolate, at: next.message.From}, move{action: doIsolate, at: next.at})
		out = w.appendReplicaDeviations(out, next.at)
	case doSync:
		out = append(out, move{action: doSlow, at: next.at}, move{action: doHang, at: next.at})
		out = w.appendReplicaDeviations(out, next.at)
	case doStep:
		for id := range w.ids {
			out = w.appendReplicaDeviations(append(out, move{action: doIsolate, at: id}), id)
			out = w.appendSnapshotRequests(out, id)
		}
		for _, m := range w.sent {
			out = append(out, move{action: doRepeat, at: m.To, message: m.Message})
		}
		return append(out, move{action: doHeal})
	}
	if len(w.agenda) > 0 {
		out = append(out, move{action: doStep})
	}
	return out
}

func (w *world) appendReplicaDeviations(out []move, id vsr.ID) []move {
	if !w.isRunning(id) {
		return out
	}
	for _, a := range []*action{doTimeout, doTick, doPause, doWipe, doPropose, doRead, doSnapshot} {
		out = append(out, move{action: a, at: id})
	}
	d := &w.hosts[id].disk
	for torn := range len(d.pending) + 1 {
		out = append(out, move{action: doRestart, at: id, n: torn})
	}
	if len(d.slots) > 0 {
		out = append(out, move{action: doCorruptBody, at: id}, move{action: doCorruptHeader, at: id})
	}
	return out
}

// appendSnapshotRequests lets a replica ask each peer with a newer snapshot for it. The core does that only
// after several requests for entries have had no answer, which would take as many deviations.
func (w *world) appendSnapshotRequests(out []move, id vsr.ID) []move {
	st := &w.hosts[id].status
	for peer := range w.ids {
		if w.isRunning(id) && st.Members.Role(peer) != 0 && w.hosts[peer].status.Snapshot > st.Applied {
			m := &vsr.Message{Kind: vsr.GetSnapshot, From: id, To: peer, View: st.View, Op: st.Applied}
			out = append(out, move{action: doAsk, at: peer, message: m})
		}
	}
	return out
}
