package vsrsim

import "github.com/diarchy/diarchy/vsrengine/vsr"

// scheduleFaults schedules the first fault of each kind. Each fault schedules the next.
func (w *world) scheduleFaults() {
	for k := randomCut; k <= randomDataLoss; k++ {
		w.scheduleNext(k)
	}
}

func (w *world) rate(k timerKind) (float64, *rng) {
	o := &w.o
	switch k {
	case randomCut:
		return o.Cuts, w.dCut
	case randomCrash:
		return o.Crash, w.dCrash
	case randomPause:
		return o.Pause, w.dPause
	case randomPowerCut:
		return o.Power, w.dCrash
	case randomRot:
		return o.Rot + o.SnapshotRot, w.dRot
	case randomScrub:
		return o.Scrub, w.dRot
	case randomSnapshot:
		return o.Snapshot, w.dSnap
	case randomAmbush:
		return o.Ambush, w.dPlot
	case randomFullDisk:
		return o.Full, w.dFull
	case randomDoubt:
		return o.Doubt, w.dDoubt
	case randomDataLoss:
		return o.Lose, w.dCrash
	}
	return o.Members + o.Wipe + o.Transfer, w.dOps
}

func (w *world) scheduleNext(k timerKind) {
	if rate, d := w.rate(k); rate > 0 {
		w.after(1+d.spread(uint64(microticks/rate)), timer{kind: k})
	}
}

// injectFault performs a random fault or action that is due. In the second phase of the run
// (live.go), it performs only snapshots and scrubs.
func (w *world) injectFault(k timerKind) {
	if w.healing && k != randomSnapshot && k != randomScrub {
		return
	}
	switch k {
	case randomCut:
		if w.ambush.stage != noAmbush {
			break // an ambush (ambush.go) makes its own cuts
		}
		w.startPartition()
		w.after(w.ticks(1+w.dCut.below(w.o.CutTicks)), timer{kind: healDue, arg: w.network.epoch})
	case randomCrash:
		w.crashSome()
	case randomPause:
		w.pause()
	case randomPowerCut:
		w.powerCut()
	case randomRot:
		if w.dRot.unit()*(w.o.Rot+w.o.SnapshotRot) < w.o.Rot {
			w.rot()
		} else {
			w.rotSnapshot()
		}
	case randomScrub:
		w.scrub()
	case randomSnapshot:
		w.takeSnapshot(w.nodes[w.dSnap.pick(len(w.nodes))])
	case randomOperator:
		w.runOperator()
	case randomAmbush:
		w.startAmbush()
	case randomFullDisk:
		w.fillDisk()
	case randomDoubt:
		w.doubt()
	case randomDataLoss:
		w.loseQuorumMemory()
	}
	w.scheduleNext(k)
}

// Reasons for a crash that is aimed at one node.
const (
	crashInFlight = iota + 1
	crashOnView
	crashBurst
	crashAmbushed
)

func (w *world) aimedCrash(n *node, why uint32) {
	if w.healing || !w.canStop(n) {
		return
	}
	switch why {
	case crashInFlight:
		w.counts.CrashesInFlight++
	case crashOnView:
		w.counts.CrashesOnView++
	case crashAmbushed:
		w.crashVictim(n, w.dPlot.pick(2) == 0)
		return
	}
	w.crash(n)
}

// viewEntered is called when a node has entered a view. Sometimes it makes the node
// crash soon after.
func (w *world) viewEntered(n *node) {
	w.victimEnteredView(n)
	if w.healing || !w.dCrash.chance(w.o.CrashOnView) {
		return
	}
	w.after(w.dCrash.below(w.ticks(4)), timer{kind: crashDue, node: uint8(n.index), life: n.life, arg: crashOnView})
}

func (w *world) crashSome() {
	n := w.nodes[w.dCrash.pick(len(w.nodes))]
	if w.dCrash.chance(w.o.CrashPrimary) {
		if p := w.leader(w.dCrash); p != nil {
			n = p
		}
	}
	if n.up && w.canStop(n) {
		w.crash(n)
	}
}

// leader returns a node that considers itself the serving primary.
func (w *world) leader(d *rng) *node {
	from := d.pick(len(w.nodes))
	for i := range w.nodes {
		n := w.nodes[(from+i)%len(w.nodes)]
		if n.up && !n.paused && n.r.Status().Serving {
			return n
		}
	}
	return nil
}

// kill ends a process, possibly in the middle of a flush.
func (w *world) kill(n *node, d *rng) {
	keep := 0
	if k := n.disk.inFlight; k > 0 {
		keep = d.pick(k + 1)
		if keep < k {
			w.counts.Torn++
		}
	}
	w.counts.Crashes++
	w.stop(n, keep)
}

// crash ends a process and schedules its restart. Another crash may follow.
func (w *world) crash(n *node) {
	d := w.dCrash
	w.kill(n, d)
	down := w.ticks(1 + d.below(w.o.DownTicks+1))
	if d.pick(4) == 0 {
		down = 1 + d.below(microticks)
	}
	w.after(down, timer{kind: restartDue, node: uint8(n.index), life: n.life})
	if d.chance(w.o.Burst) {
		x := w.nodes[d.pick(len(w.nodes))]
		w.after(d.below(w.ticks(6)), timer{kind: crashDue, node: uint8(x.index), life: x.life, arg: crashBurst})
	}
}

// loseQuorumMemory restarts so many memory-mode voters at the same time that no quorum
// has the log any more. From then on, no replica without a log may take part again.
func (w *world) loseQuorumMemory() {
	m := w.newest()
	if w.quorumLost || len(w.pending) > 0 || !w.isEstablished(m) {
		return
	}
	d, empty := w.dCrash, 0
	from := d.pick(len(m.Members))
	for pass := range 2 { // first stop the voters without a log, before they can get one again
		for i := range m.Members {
			n := w.node(m.Members[(from+i)%len(m.Members)].ID)
			if m.Role(n.id) != vsr.Voter || n.gone || n.hasLog == (pass == 0) || empty > m.Voters()/2 && n.hasLog && d.pick(2) == 0 {
				continue
			}
			if n.up {
				w.crash(n)
			}
			if !n.disk.record.Virgin { // a replica that never started has nothing to lose
				empty++
			}
		}
	}
	if empty <= m.Voters()/2 {
		return
	}
	w.quorumLost = true
	w.counts.LostTooMany++
	w.check.lost = true
}

func (w *world) powerCut() {
	w.counts.PowerCuts++
	for _, n := range w.nodes {
		if n.up {
			w.crash(n)
		}
	}
}

// pause stops a process without ending it. Its timers do not run, and arriving messages
// wait.
func (w *world) pause() {
	n := w.nodes[w.dPause.pick(len(w.nodes))]
	if !n.up || n.paused {
		return
	}
	n.paused = true
	w.counts.Pauses++
	w.note(Event{Kind: Paused, Replica: n.id})
	w.after(w.ticks(1+w.dPause.below(w.o.PauseTicks)), timer{kind: resumeDue, node: uint8(n.index), life: n.life})
}

// fillDisk fills a disk for some time, often that of a primary.
func (w *world) fillDisk() {
	d := w.dFull
	n := w.nodes[d.pick(len(w.nodes))]
	if p := w.leader(d); p != nil && d.pick(3) == 0 {
		n = p
	}
	if n.full || !n.up || n.paused {
		return
	}
	w.counts.Filled++
	if n.r.Status().Serving {
		w.counts.FilledLeaders++
	}
	w.note(Event{Kind: Filled, Replica: n.id})
	n.full = true
	n.r.Full(true)
	w.perform(n)
	w.after(w.ticks(1+d.below(w.o.FullTicks)), timer{kind: diskRoomDue, arg: uint32(n.index)})
}

// freeDisk gives the disk room again. A paused process notices the free room when it
// resumes.
func (w *world) freeDisk(n *node) {
	if !n.full {
		return
	}
	n.full = false
	w.note(Event{Kind: Emptied, Replica: n.id})
	if n.up && !n.paused {
		if len(w.check.history) > int(n.machine.op)+w.o.Pipeline {
			w.counts.FullBehind++
		}
		n.r.Full(false)
		w.perform(n)
	}
}

// doubt reports to a replica that its primary is gone, whether true or not.
func (w *world) doubt() {
	n := w.nodes[w.dDoubt.pick(len(w.nodes))]
	if n.up && !n.paused {
		w.counts.Doubts++
		n.r.Doubt(n.where.Primary)
		w.perform(n)
	}
}

// canStop reports whether a node may stop. In memory mode the node then loses its log.
// The group survives that only if, in every active configuration, at most a minority of
// the voters is without a log.
func (w *world) canStop(n *node) bool {
	return !w.o.Memory || w.canLoseAnother(n, func(m *vsr.Membership, x *node) bool { return w.isLost(x) })
}
