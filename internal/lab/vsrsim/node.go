package vsrsim

import (
	"fmt"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// node is a process with its disk and its state machine.
//
// Invariants: r is nil while the process is down. Only a running process can be paused.
// A node that is gone starts only once more, in startWiped. The method world.stop resets everything that
// a crash loses.
type node struct {
	index int
	id    vsr.ID
	r     *vsr.Replica
	disk  disk
	life  uint32 // incremented by every start and stop
	up    bool
	gone  bool // wiped, or removed by the operator

	wipedRecord    *vsr.Record  // the last record before the disk was wiped, if the node has started again since
	firstStartView *vsr.Message // the first that it was sent as a joiner

	machine      machine
	queue        []command  // commands to be proposed
	proposals    []proposal // proposed on this node and not yet applied, ascending by op
	pendingReads []pendingRead
	snapshotting bool // a snapshot is being written
	newSnapshot  storedSnapshot

	full bool // the disk is full

	paused           bool
	inbox            []uint32   // messages that arrived during a pause
	flushedTicket    vsr.Ticket // last ticket of a flush that ended during a pause
	snapshotFinished bool       // a snapshot was finished during a pause

	contact contact

	where  vsr.Where // as last observed
	hasLog bool      // in memory mode: the replica is new or has recovered, so it has every entry that it acknowledged
}

// proposal is a batch that was proposed on this node.
type proposal struct {
	op  vsr.Op
	sum vsr.Checksum // of the body
}

func (w *world) config(n *node) vsr.Config {
	o := &w.o
	return vsr.Config{
		ID: n.id, Seed: 77, Memory: o.Memory, PipelineMax: o.Pipeline, BatchBytesMax: o.BatchMax * commandBytes,
		Jitter: w.dNode.word(), HeartbeatTicks: o.Heartbeat, SuspectTicksMin: o.SuspectMin, SuspectTicksMax: o.SuspectMax,
		ResendTicks: o.Resend, ViewChangeTicks: o.ViewChange, SyncTicksMax: o.SyncTicks, StallTicksMax: o.StallTicks,
		RepairBytesMax: o.RepairBytes, ChunkBytes: o.ChunkBytes, ReadsMax: o.ReadsMax, RestTicks: o.Rest, LagOpsMax: o.LagOps, PinBytes: o.PinOps * 128, ApplyMax: o.ApplyMax,
		LossTicks: o.Patience, LargeCommit: o.LargeCommit, LoneTicks: o.LoneTicks, Defect: o.Defect,
	}
}

// start starts the node's process.
func (w *world) start(n *node) {
	st := n.disk.state(w.o.Memory, w.slots)
	w.slots = st.Slots
	st.Incarnation = vsr.Nonce{Hi: w.dNode.word(), Lo: w.dNode.word()}
	n.life++
	if n.life > 1 {
		w.counts.Restarts++
	}
	n.up, n.machine, n.where, n.contact = true, machine{}, vsr.Where{Phase: 0xff}, contact{}
	n.hasLog = st.Record == nil || st.Record.Virgin
	if k := len(n.disk.snapshots); k > 0 {
		n.machine.load(n.disk.snapshots[k-1].payload)
	}
	r, err := vsr.New(w.config(n), st)
	if err != nil {
		n.up, n.gone = false, true
		w.note(Event{Kind: Refused, Replica: n.id})
		if err != vsr.ErrRemoved {
			w.fail("start", fmt.Sprintf("replica %d does not start: %v", n.id, err))
		}
		return
	}
	n.r = r
	r.Full(n.full)
	w.note(Event{Kind: Started, Replica: n.id})
	w.after(w.dNode.below(microticks), timer{kind: tickDue, node: uint8(n.index), life: n.life})
	w.perform(n)
	if w.o.Hello && n.life > 1 {
		w.exchangeWitnesses(n)
		w.perform(n)
	}
}

// exchangeWitnesses tells a restarted replica which of its promises the reachable
// replicas remember. So the restarted replica notices if it has lost data (D18).
func (w *world) exchangeWitnesses(n *node) {
	for _, p := range w.nodes {
		if p != n && p.up && !p.paused && !w.network.isCut(p, n) && !w.network.isCut(n, p) {
			n.r.Confirm(p.r.Witnessed(n.id))
		}
	}
}

// stop ends the process. Everything that is not durable is lost, with one exception: of the writes
// that are being flushed, the first ones survive. The parameter "keep" is their number.
func (w *world) stop(n *node, keep int) {
	if n.r != nil && !w.o.Memory && keep%2 == 0 { // in the other crashes, an older value stays
		n.disk.executed = n.r.Executed()
	}
	n.disk.crash(keep)
	w.check.record(n.index, n.id, n.disk.record)
	for _, i := range n.inbox {
		w.network.release(i)
	}
	n.life++
	n.r, n.up, n.paused, n.hasLog = nil, false, false, false
	n.inbox, n.queue, n.proposals, n.pendingReads = nil, nil, nil, nil
	n.snapshotting, n.snapshotFinished, n.flushedTicket = false, false, 0
	w.note(Event{Kind: Crashed, Replica: n.id})
}

// perform carries out a replica's outputs until there are none.
func (w *world) perform(n *node) {
	// At worst, each output holds one entry. The history grows meanwhile if no replica has applied them yet.
	for i := 0; i < 1000+len(w.check.history); i++ {
		out := n.r.Take()
		if isEmpty(out) {
			w.observeStatus(n)
			return
		}
		w.performOne(n, out)
		if w.check.violation != nil || w.failure != nil {
			return
		}
	}
	w.fail("endless", fmt.Sprintf("replica %d produces output without end", n.id))
}

func isEmpty(o *vsr.Output) bool {
	return len(o.Send)+len(o.Persist)+len(o.Promise)+len(o.Apply)+len(o.Reads) == 0 && o.Install == nil
}

func (w *world) performOne(n *node, out *vsr.Output) {
	st := n.r.Where()
	for i := range out.Send {
		w.checkAndSend(n, &out.Send[i], &st)
	}
	if len(out.Persist) > 0 {
		w.check.fullDiskStoresNothing(n.id, n.full, out.Persist)
		n.disk.put(out.Persist)
		w.check.queueIsBounded(n.id, "writes", len(n.disk.queue))
		w.counts.QueueMax = max(w.counts.QueueMax, uint64(len(n.disk.queue)))
		w.flush(n)
	}
	for i := range out.Promise {
		w.checkAndSend(n, &out.Promise[i], &st)
	}
	if out.Install != nil {
		w.install(n, out.Install)
	}
	w.apply(n, out.Apply)
	w.readsDecided(n, out.Reads)
}

// checkAndSend checks a message and sends it.
func (w *world) checkAndSend(n *node, m *vsr.Message, st *vsr.Where) {
	if m.From != n.id || w.node(m.To) == nil || m.To == n.id {
		w.fail("address", fmt.Sprintf("replica %d sends %s from %d to %d", n.id, m.Kind, m.From, m.To))
		return
	}
	w.check.promise(n.index, m, n.disk.record, &n.disk, &n.where, st, w.o.Memory)
	if m.Kind == vsr.StartView {
		w.check.beginsWithQuorum(m, &n.disk.record.Members, w.replicasInView(m.View))
	}
	if m.Kind == vsr.StartView && len(w.check.begun) > int(w.counts.ViewsBegun) {
		w.counts.ViewsBegun = uint64(len(w.check.begun))
	}
	if !w.fill(n, m) {
		return
	}
	w.check.bounds(m)
	w.send(n, m)
}

// replicasInView returns a bit set, by ID, of the replicas whose disk holds this view
// or a later one.
func (w *world) replicasInView(v vsr.View) (set uint64) {
	for _, n := range w.nodes {
		if n.disk.record.View >= v || n.wipedRecord != nil && n.wipedRecord.View >= v {
			set |= 1 << n.id
		}
	}
	return set
}

// observeStatus reacts to changes of view, phase and epoch.
func (w *world) observeStatus(n *node) {
	st := n.r.Where()
	old := n.where
	n.where = st
	w.check.where(n.index, n.id, n.life, &st)
	w.checkWipedVoter(n)
	if st.View == old.View && st.Phase == old.Phase {
		return
	}
	w.note(Event{Kind: InView, Replica: n.id, Phase: st.Phase, View: st.View, Op: st.Head})
	if st.View.Epoch() > old.View.Epoch() && old.Phase != 0xff {
		w.counts.Epochs++
	}
	switch st.Phase {
	case vsr.ViewChange:
		if st.View != old.View || old.Phase != vsr.ViewChange {
			w.counts.ViewsEntered++
			w.viewEntered(n)
		}
	case vsr.Normal:
		n.hasLog = true
		if old.Phase == vsr.Recovering {
			w.counts.Recoveries++
			if w.newest().Role(n.id) == vsr.Voter { // not checked for a learner: its recovery may have begun before the log was lost
				w.check.recovered(n.id)
			}
		}
	case vsr.RecoveringHead:
		w.counts.RecoveringHead++
		w.replayOldView(n)
	case vsr.Retired:
		w.counts.Retired++
	}
}

// flush starts the next flush of a disk.
func (w *world) flush(n *node) {
	if n.flushedTicket != 0 || !n.disk.beginFlush() {
		return
	}
	o, d := &w.o, w.dDisk
	t := o.FlushMin + d.spread(o.FlushMean)
	if n.disk.queue[0].Kind == vsr.WriteRecord {
		t *= 2
	}
	w.counts.Flushes++
	if !w.healing {
		if d.chance(o.SlowDisk) {
			t += w.ticks(1 + d.below(o.SlowTicks))
			w.counts.SlowFlushes++
		}
		if d.chance(o.CrashInFlight) {
			w.after(d.below(t+1), timer{kind: crashDue, node: uint8(n.index), life: n.life, arg: crashInFlight})
		}
	}
	w.after(t, timer{kind: flushDue, node: uint8(n.index), life: n.life})
}

// flushDone makes a flush durable. A paused process learns of the finished flush when
// it resumes.
func (w *world) flushDone(n *node) {
	last := n.disk.queue[n.disk.inFlight-1].Kind
	n.disk.sealFailed = false
	t := n.disk.completeFlush(n.disk.inFlight)
	if last == vsr.WriteChunk && !w.healing && w.dSnap.chance(w.o.ChunkRot) {
		n.disk.staged[w.dSnap.pick(len(n.disk.staged))] ^= 1
		w.counts.ChunksRotten++
	}
	switch last {
	case vsr.WriteRecord:
		w.check.record(n.index, n.id, n.disk.record)
		w.learn(&n.disk.record.Members)
	case vsr.WriteHeal:
		w.counts.Heals++
	case vsr.WriteTrim:
		w.counts.Trims++
	}
	if n.paused {
		n.flushedTicket = t
		return
	}
	w.reportFlush(n, t)
}

func (w *world) reportFlush(n *node, t vsr.Ticket) {
	if n.disk.sealFailed {
		w.counts.SealsFailed++
		n.disk.sealFailed = false
		n.r.SealFailed()
	}
	n.r.Persisted(t)
	w.note(Event{Kind: Flushed, Replica: n.id, Op: vsr.Op(t)})
	w.perform(n)
	w.flush(n)
	w.proposeQueued(n)
}

// apply executes committed entries on the state machine. If the body of an entry cannot be read,
// apply stops there. The replica then repairs the entry, and outputs it again.
func (w *world) apply(n *node, entries []vsr.Entry) {
	for i := range entries {
		e := &entries[i]
		if e.Op <= n.machine.op {
			continue // emitted again, but already executed
		}
		if e.Body == nil && e.Size > 0 {
			body, ok := w.read(n, e.Op, e.Checksum)
			if !ok {
				n.r.Damaged(e.Op, e.Checksum)
				n.r.Reapply(e.Op)
				break
			}
			e.Body = body
		}
		if w.check.apply(n.id, n.machine.op, e) {
			w.firstApplied(n, e)
		}
		n.machine.apply(e, nil)
		w.check.state(n.id, &n.machine)
		w.acknowledge(n, e)
	}
	w.answerReads(n)
}

func (w *world) firstApplied(n *node, e *vsr.Entry) {
	w.counts.Committed++
	w.note(Event{Kind: Committed, Replica: n.id, View: e.View, Op: e.Op})
	if e.Kind == vsr.KindConfig || e.Kind == vsr.KindLearners {
		w.configCommitted(e)
	}
	w.check.quorum(e, w.holders(e), w.configs)
}

// holders returns the replicas that hold an entry, or may have held it.
func (w *world) holders(e *vsr.Entry) (set uint64) {
	for _, n := range w.nodes {
		held := n.gone || n.disk.logLost || n.disk.holds(e.Op, e.Checksum)
		if k := len(n.disk.snapshots); k > 0 && n.disk.snapshots[k-1].meta.Header.Op >= e.Op {
			held = true
		}
		if w.o.Memory && !held {
			held = !n.up || !n.hasLog
			if !held {
				h, ok := n.r.Held(e.Op)
				held = ok && h.Checksum == e.Checksum
			}
		}
		if held {
			set |= 1 << n.id
		}
	}
	return set
}

// read returns the body of an entry, from memory or from the journal.
func (w *world) read(n *node, op vsr.Op, sum vsr.Checksum) ([]byte, bool) {
	if body, ok := n.disk.pendingBody(op, sum); ok {
		return body, true
	}
	r := n.disk.find(op, sum)
	if r == nil {
		w.fail("journal", fmt.Sprintf("replica %d: the core expects op %d in the journal, where it never was", n.id, op))
		return nil, false
	}
	if r.rot == intact && !w.healing && w.dRot.chance(w.o.ReadError) && w.canDamage(n, r) {
		w.damage(n, r, bodyless)
		w.counts.ReadErrors++
	}
	if r.rot != intact {
		n.disk.noticeDamage(r)
		return nil, false
	}
	return r.entry.Body, true
}
