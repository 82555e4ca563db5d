package vsrsim

import "github.com/diarchy/diarchy/vsrengine/vsr"

// An ambush aims several faults at one view change. Each fault alone is within the
// fault model and may also be drawn at random, but by chance they rarely coincide. Most
// of the faults hit the same replica, the victim. There are three kinds of ambush, named
// after their stages:
//
//   - inMinority, reunited, separated: the victim is a primary that is cut off with a
//     minority, so its last ops are never committed. Then the victim is connected to the
//     new primary again, together with only a few other nodes: only these nodes get the new
//     primary's next ops. Then the new primary is isolated or crashes, and the victim
//     restarts with its newest records damaged. It may crash once more during the view
//     change. In two variants the victim does not crash: it becomes primary again, or
//     returns with its old log while the new primary is isolated.
//   - lagging, leaderless, unheard: the victim is a backup that is isolated until the
//     other replicas have trimmed ops that the victim lacks. Then the victim is connected
//     again, and the primary is isolated instead. During the view change that follows,
//     nobody receives the victim's messages for a while.
//   - epochMissed, epochLeaderless: the victim is a backup that is isolated until a new
//     epoch has begun without it. Then the new epoch loses one primary after the other.
//
// Any stage may be skipped, or end because it takes too long.
type ambush struct {
	stage       stage
	victim      *node
	other       *node  // the other replica that is isolated or crashed, usually the new primary
	minority    uint64 // the nodes that were cut off with the old primary
	ticksLeft   int    // longest remaining time of this stage
	extraTicks  int    // ticks that the stage continues after reaching its goal
	epoch       uint32
	crashAgain  bool // the victim will crash once more
	pairDamaged bool // two adjacent records of the victim are damaged, so the victim will crash again once its vote is durable
}

type stage uint8

const (
	noAmbush stage = iota
	lagging
	leaderless
	unheard
	epochMissed
	epochLeaderless
	leadReturned
	inMinority
	reunited
	separated
)

func (w *world) startAmbush() {
	d, p := w.dPlot, &w.ambush
	if p.stage != noAmbush {
		return
	}
	lead := w.leader(d)
	if lead == nil {
		return
	}
	w.counts.Ambushes++
	*p = ambush{victim: lead}
	if d.pick(3) == 0 {
		if v := w.randomVoter(d); v != nil {
			p.victim = v
		}
	}
	switch {
	case d.chance(w.o.Behind):
		if p.other = lead; !w.isolateBackup() {
			return
		}
	case d.pick(2) == 0:
		p.victim = lead
		p.minority = w.pickSide(lead, nil, d.pick((w.newest().Voters()+1)/2))
		w.isolate(p.minority)
		w.enterStage(inMinority, 2*w.o.SuspectMax+2*w.o.ViewChange, d.pick(6))
		if w.o.Snapshot > 0 && d.pick(2) == 0 {
			w.ambush.extraTicks += d.pick(w.o.SuspectMax) // wait until there are snapshots with the ops that replaced the old primary's last ops
		}
	default:
		w.reunite()
	}
	w.after(microticks, timer{kind: ambushDue})
}

// isolateBackup cuts off a voter that is not the primary.
func (w *world) isolateBackup() bool {
	p := &w.ambush
	for range 8 {
		if n := w.randomVoter(w.dPlot); n != nil {
			p.victim = n
		}
	}
	if p.victim == p.other {
		p.stage = noAmbush
		return false
	}
	w.isolate(1 << p.victim.index)
	if w.o.Members > 0 {
		w.enterStage(epochMissed, 8*w.o.SuspectMax+8*w.o.ViewChange, 0)
	} else {
		w.enterStage(lagging, 8*w.o.SuspectMax+4*w.o.ViewChange, w.dPlot.pick(8))
	}
	return true
}

func (w *world) enterStage(s stage, wait, after int) {
	w.ambush.stage, w.ambush.ticksLeft, w.ambush.extraTicks = s, wait, after
}

func (w *world) randomVoter(d *rng) *node {
	if n := w.nodes[d.pick(len(w.nodes))]; n.up && w.isVoter(n) {
		return n
	}
	return nil
}

// pickSide returns a set with the node a, the node b unless it is nil, and the given
// number of other running nodes.
func (w *world) pickSide(a, b *node, more int) (side uint64) {
	side = 1 << a.index
	if b != nil {
		side |= 1 << b.index
	}
	from := w.dPlot.pick(len(w.nodes))
	for i := range w.nodes {
		n := w.nodes[(from+i)%len(w.nodes)]
		if more > 0 && n.up && side>>n.index&1 == 0 {
			side |= 1 << n.index
			more--
		}
	}
	return side
}

// isolate cuts the links between a side and the rest. Earlier cuts end.
func (w *world) isolate(side uint64) {
	t := &w.network
	t.cut = [nodesMax]uint64{}
	t.epoch++
	w.ambush.epoch = t.epoch
	t.split(side, uint64(1)<<len(w.nodes)-1, false, w.dPlot)
	w.counts.Partitions++
	w.noteCuts()
}

// tickAmbush checks on every tick whether the next stage is due.
func (w *world) tickAmbush() {
	p := &w.ambush
	if w.healing || p.stage == noAmbush {
		p.stage = noAmbush
		return
	}
	if n := p.victim; p.stage == separated && p.pairDamaged && n.up && n.disk.record.Log != nil && n.disk.record.View > n.disk.record.Log.LogView {
		p.pairDamaged = false
		w.counts.StruckAgain++
		w.crashVictim(n, false)
	}
	if p.ticksLeft--; p.ticksLeft <= 0 || w.stageReached() {
		if p.extraTicks--; p.ticksLeft <= 0 || p.extraTicks < 0 {
			w.nextStage()
		}
	}
	if p.stage != noAmbush {
		w.after(microticks, timer{kind: ambushDue})
	}
}

// stageReached reports whether the current stage has reached its goal.
func (w *world) stageReached() bool {
	p := &w.ambush
	switch p.stage {
	case lagging:
		return p.other.up && p.victim.up && p.other.r.Status().First > p.victim.where.Head+1
	case leadReturned:
		return p.victim.up && p.victim.r.Status().Serving
	case epochMissed:
		l := w.leader(w.dPlot)
		return l != nil && l.where.View.Epoch() > p.victim.where.View.Epoch()
	case leaderless:
		v := p.victim
		if v.up && v.where.Phase == vsr.ViewChange {
			to := w.newest().Primary(v.where.View)
			return to != v.id && to != p.other.id
		}
	case inMinority:
		l := w.leader(w.dPlot)
		return l != nil && l != p.victim && l.where.View > p.victim.where.View && p.victim.where.Head > p.victim.where.Commit
	case reunited:
		v, o := p.victim, p.other
		if p.minority != 0 && !w.o.Memory && w.opWithTwoRecords(v, v.where.Head) == 0 {
			return false // the new primary has not replaced the victim's last ops yet
		}
		return v.up && o.up && v.where.Phase == vsr.Normal && v.where.View == o.where.View && o.where.Head > o.where.Commit
	}
	return false
}

func (w *world) nextStage() {
	switch w.ambush.stage {
	case lagging:
		w.isolate(1 << w.ambush.other.index)
		w.enterStage(leaderless, 3*w.o.SuspectMax+4*w.o.ViewChange, 0)
	case epochMissed:
		w.isolateEpochPrimary()
	case epochLeaderless:
		w.isolate(1 << w.ambush.victim.index)
		w.enterStage(epochMissed, w.o.SuspectMax+4*w.o.ViewChange, 0)
	case leaderless:
		w.silenceVictim()
	case unheard:
		w.isolate(1 << w.ambush.other.index)
		w.enterStage(separated, 4*w.o.SuspectMax+8*w.o.ViewChange, 0)
	case inMinority:
		l := w.leader(w.dPlot)
		switch w.dPlot.pick(4) {
		case 0:
			w.returnLead()
		case 1:
			if l != nil && l != w.ambush.victim { // isolate the new primary: the old one may then lead again, with its old log
				w.isolate(1 << l.index)
			}
			w.enterStage(separated, 2*w.o.SuspectMax+2*w.o.ViewChange, 0)
		default:
			w.reunite()
		}
	case leadReturned:
		w.enterStage(separated, w.o.SuspectMax, 0)
		if s := w.ambush.minority &^ (1 << w.ambush.victim.index); s != 0 {
			w.isolate(s)
		}
	case reunited:
		w.separate()
	default:
		w.ambush.stage = noAmbush
		w.endCut(w.ambush.epoch)
	}
}

func (w *world) reunite() {
	d, p := w.dPlot, &w.ambush
	lead := w.leader(d)
	for range 3 {
		if lead != nil && lead != p.victim && lead.where.View > p.victim.where.View {
			break
		}
		lead = w.leader(d)
	}
	if lead == nil {
		p.stage = noAmbush
		w.endCut(p.epoch)
		return
	}
	p.other = lead
	if p.other == p.victim {
		for _, n := range w.nodes {
			if n != p.victim && n.up && w.isVoter(n) && (p.other == p.victim || d.pick(2) == 0) {
				p.other = n
			}
		}
	}
	side := w.newest().Voters()/2 + 1 - d.pick(4)/3
	w.isolate(w.pickSide(p.victim, p.other, side-2))
	w.enterStage(reunited, 3*w.o.SuspectMax, d.pick(6))
}

// silenceVictim connects the lagging victim to replicas that have the missing ops only
// in snapshots. Nobody receives the victim's messages, so no other candidate can use
// its vote.
func (w *world) silenceVictim() {
	p := &w.ambush
	w.counts.Muffled++
	w.isolate(1 << p.other.index)
	for _, n := range w.nodes {
		w.network.cutLink(p.victim.index, n.index)
	}
	w.enterStage(unheard, w.dPlot.within(w.o.ViewChange, 5*w.o.ViewChange), 0)
}

// isolateEpochPrimary isolates the new epoch's primary for a while, so that the other
// replicas begin a new view. The new view has a higher counter than the primary's view, and
// may have the same counter as the victim's view, which is in the old epoch. The victim has
// not heard of the new epoch, and might mistake the new view for its own. This is possible
// only if the counter of the primary's view is lower than the victim's. Otherwise the
// primary is not isolated.
func (w *world) isolateEpochPrimary() {
	p := &w.ambush
	l := w.leader(w.dPlot)
	if l == nil || !p.victim.up || l.where.View.Counter() >= p.victim.where.View.Counter() {
		w.enterStage(separated, w.o.SuspectMax, 0)
		return
	}
	w.counts.Adrift++
	w.isolate(1 << p.victim.index)
	w.network.silence(l.index, len(w.nodes), false, w.dPlot)
	w.enterStage(epochLeaderless, w.o.SuspectMax+w.dPlot.within(1, 2*w.o.ViewChange), 0)
}

// separate isolates or crashes the new primary, and crashes the victim. Sometimes it
// makes the victim primary again instead.
func (w *world) separate() {
	d, p := w.dPlot, &w.ambush
	w.counts.Strikes++
	if d.pick(4) == 0 {
		w.returnLead()
		return
	}
	w.enterStage(separated, d.within(w.o.SuspectMax, 4*w.o.SuspectMax+3*w.o.ViewChange), 0)
	switch d.pick(4) {
	case 0:
		w.network.cut = [nodesMax]uint64{}
		if p.other.up && w.canStop(p.other) {
			w.kill(p.other, d)
			w.after(w.ticks(1+d.below(uint64(p.ticksLeft))), timer{kind: restartDue, node: uint8(p.other.index), life: p.other.life})
		}
	case 1:
		w.isolate(w.pickSide(p.other, nil, d.pick(max(w.newest().Voters()/2, 1))))
	default:
		w.isolate(1 << p.other.index)
	}
	p.crashAgain = d.pick(2) == 0
	w.crashVictim(p.victim, d.pick(5) > 0)
}

// crashVictim crashes the victim, damages its newest records and restarts it.
func (w *world) crashVictim(n *node, spoil bool) {
	d := w.dPlot
	if !n.up || !w.canStop(n) {
		return
	}
	w.kill(n, d)
	if spoil {
		w.damageNewest(n)
	}
	down := 1 + d.below(microticks)
	if d.pick(2) == 0 {
		down = w.ticks(1 + d.below(8))
	}
	w.after(down, timer{kind: restartDue, node: uint8(n.index), life: n.life})
}

// victimEnteredView may schedule the victim's second crash when it enters a view
// change.
func (w *world) victimEnteredView(n *node) {
	p := &w.ambush
	if p.stage != separated || !p.crashAgain || n != p.victim {
		return
	}
	p.crashAgain = false
	w.counts.StruckAgain++
	w.after(1+w.dPlot.below(w.ticks(4)), timer{kind: crashDue, node: uint8(n.index), life: n.life, arg: crashAmbushed})
}

// damageNewest damages some of the newest records. It prefers two adjacent ops if the
// journal also has a superseded record of the lower one.
func (w *world) damageNewest(n *node) {
	d, head := w.dPlot, n.where.Head
	op := head - min(vsr.Op(d.pick(w.o.Pipeline+1)), head)
	how, many := rot(1+d.pick(3)), 1+d.pick(3)
	if x := w.opWithTwoRecords(n, head); x != 0 && d.pick(5) > 0 {
		op, how, many = x, headless, 2
		w.ambush.pairDamaged, w.ambush.crashAgain = true, false
		w.counts.StruckPairs++
	}
	for range many {
		if r := n.disk.newest(op); r != nil && r.rot == intact && w.canDamage(n, r) {
			w.damage(n, r, how)
			w.counts.StruckRecords++
		}
		op++
	}
}

// opWithTwoRecords returns an op shortly below the head that has two different records
// in the journal, or 0.
func (w *world) opWithTwoRecords(n *node, head vsr.Op) vsr.Op {
	low := head - min(vsr.Op(w.o.Pipeline), head)
	for i := len(n.disk.journal) - 1; i >= 0; i-- {
		r := &n.disk.journal[i]
		if op := r.entry.Op; op >= low && op+1 < head && n.disk.newest(op) != r && n.disk.newest(op).entry.Checksum != r.entry.Checksum {
			return op
		}
	}
	return 0
}

// returnLead makes the victim primary again. Then the nodes that were cut off with it
// are isolated, and miss the ops that it prepares now.
func (w *world) returnLead() {
	p := &w.ambush
	w.network.cut = [nodesMax]uint64{}
	w.enterStage(separated, w.o.SuspectMax, 0)
	l := w.leader(w.dPlot)
	if l == nil || l == p.victim || !p.victim.up {
		return
	}
	if l.r.Transfer(p.victim.id) == nil {
		w.counts.GivenBack++
		w.enterStage(leadReturned, 2*w.o.ViewChange, w.dPlot.pick(2))
	}
	w.perform(l)
}

// rememberStartView stores the last StartViews sent to a replica.
func (t *network) rememberStartView(to *node, m *vsr.Message) {
	old := t.views[to.index]
	if len(old) == 4 {
		old = old[:copy(old, old[1:])]
	}
	t.views[to.index] = append(old, *m)
}

// votesKept is the number of stored votes for each receiver.
const votesKept = 16

// replayOldVotes stores a vote. From time to time it sends stored votes again: those for a
// view with the same counter as the receiver's current view, but in another epoch. Some of
// them were never delivered, because a link was cut. That is allowed: the receiver sees
// such a vote as a message that arrives late.
func (w *world) replayOldVotes(to *node, m *vsr.Message) {
	if m.Kind != vsr.StartViewChange && m.Kind != vsr.PrepareOK {
		return
	}
	old := w.network.votes[to.index]
	if len(old) == votesKept {
		old = old[:copy(old, old[1:])]
	}
	old = append(old, *m)
	w.network.votes[to.index] = old
	if !w.dPlot.chance(w.o.OldVotes) {
		return
	}
	v := to.where.View
	for i := range old {
		if x := &old[i]; x.View.Counter() == v.Counter() && x.View.Epoch() != v.Epoch() {
			w.counts.OldVotes++
			w.network.ids++
			w.schedule(w.node(x.From), to, x, w.network.ids, w.dPlot.below(microticks), true)
		}
	}
}

// replayOldView sends an old StartView again to a replica that does not know where its log
// ends.
func (w *world) replayOldView(n *node) {
	old := w.network.views[n.index]
	if w.healing || len(old) == 0 || !w.dPlot.chance(w.o.OldViews) {
		return
	}
	m := &old[w.dPlot.pick(len(old))]
	w.counts.OldViews++
	w.network.ids++
	w.schedule(w.node(m.From), n, m, w.network.ids, w.dPlot.below(w.ticks(6)), true)
}
