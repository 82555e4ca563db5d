package model

import (
	"maps"
	"slices"
)

// eras is a group's entry in the catalogue, or a replica's record of it.
type eras struct {
	id, number, base int
	to               int // the next era's ID, or 0
	members          set
	decided          bool
	unsealed         int
	at               int
	joins            set // the joiner of the next era, if it has one
	late, lateNow    set // had not started the next era, or the present one, when it was decided
}

func (e eras) supersedes(o eras) bool {
	switch {
	case e.number != o.number:
		return e.number > o.number
	case e.unsealed != o.unsealed:
		return e.unsealed > o.unsealed
	case e.decided != o.decided:
		return e.decided
	}
	return e.at > o.at
}

type stage int

const (
	prepared stage = iota
	decided
	calledOff
	reached
)

// message is a command on its way to the catalogue.
type message struct {
	stage
	eras
	// For a decision: who waits for the answer, in which term, and after how many revocations.
	from              *instance
	term, revocations int
}

// report is what a member tells the leader.
type report struct {
	next, anchoredIn int
	begun            bool // the next era has its first entry
}

func (w *world) catalogue() eras { return w.versions[len(w.versions)-1] }

func (w *world) tell(s stage, e eras) { w.send(message{stage: s, eras: e}) }

func (w *world) decide(leader *instance, e eras) {
	w.send(message{decided, e, leader, leader.leads, leader.revocations})
}

func (w *world) send(m message) {
	if !slices.Contains(w.mail, m) {
		w.mail = append(w.mail, m)
	}
}

// deliver lets the catalogue execute a command.
func (w *world) deliver(m message) {
	g, at := w.catalogue(), len(w.versions)
	switch under := g.to != 0 && g.to == m.to; {
	case m.stage == prepared && g.to == 0 && g.number == m.number && (!w.fixed || m.members&^w.placed == 0):
		if g.to, g.members, g.joins, g.at = at, m.members, m.joins, at; !w.keeps(freshID) {
			g.to = g.number + 1
		}
		if w.eras[g.to] == nil {
			w.eras[g.to] = &consensus{founders: g.members, members: g.members}
		}
	case m.stage == decided && under:
		if !g.decided {
			g.late = m.late
		}
		if g.decided, g.at = true, at; m.from.revocations == m.revocations {
			m.from.maySeal = permit{m.to, m.term}
		}
	case m.stage == calledOff && under && (!g.decided || !w.keeps(decisionIsFinal)):
		g = eras{id: g.id, number: g.number, base: g.base, unsealed: g.unsealed, at: at, lateNow: g.lateNow}
		w.count["switches called off"]++
	case m.stage == calledOff && under && m.unsealed > g.unsealed && (m.at == g.at || !w.keeps(noLaterDecision)):
		w.require(!w.group().sealed, "an era is sealed for a switch that was called off")
		w.eras[g.to].revoked = true
		g = eras{id: g.id, number: g.number, base: g.base, unsealed: m.unsealed, at: at, lateNow: g.lateNow}
		w.count["decided switches called off"]++
	case m.stage == reached && m.supersedes(g):
		w.count["switches"] += m.number - g.number
		if m.id == g.to {
			w.countChange(g)
			m.lateNow = g.late
		}
		g = m.eras
	default:
		return
	}
	w.versions = append(w.versions, g)
}

func (w *world) askForSwitch() {
	g := w.catalogue()
	w.tell(prepared, eras{number: g.number, members: w.eras[g.id].members})
}

// reconcile compares a record with a copy of the catalogue.
func (w *world) reconcile(n *node, g eras) {
	switch {
	case g.supersedes(n.record) || !w.keeps(recordNeverGoesBack):
		n.record = g
	case n.record.supersedes(g) && n.record.decided:
		w.tell(reached, n.record)
	}
}

// steer does the next thing that is due on a replica.
func (w *world) steer(n *node) {
	r := n.record
	switch entered := r.to != 0 && n.now.id == r.to; {
	case entered && !r.decided:
		n.record.decided = true
	case !entered && n.now.number > r.number:
	case n.next != nil && n.next.id != r.id && n.next.id != r.to:
		n.next = nil
	case !entered && n.now.id != r.id && n.next == nil:
		w.prepare(n, r.id, r.number, false)
	case !entered && n.now.id != r.id:
		if w.keeps(baseInCatalogue) {
			n.now.end = r.base - n.now.base
			w.enter(n, r.base)
			n.before = nil
			w.count["missed seals"]++
		}
	case !entered && n.before != nil:
		n.before = nil
	case w.fixed && w.steerFixed(n):
	case n.now.number > 0 && !n.anchored() && !n.now.outside && (entered || !r.decided || !w.keeps(startsWithoutState)):
		w.anchor(n)
	case entered:
		w.leadFinish(n)
	case n.next != nil && (n.next.outside || slices.Contains(n.ran, n.next.id)):
		w.warm(n)
	case n.next != nil:
		n.ran = append(n.ran, n.next.id)
	default:
		maps.DeleteFunc(n.stores, func(era int, _ *store) bool { return era != r.id && (r.to == 0 || era != r.to) })
		if r.to != 0 {
			w.prepare(n, r.to, r.number+1, r.members.has(n) && (!r.decided && !slices.Contains(n.ran, r.to) || !w.keeps(foundOnce)))
		}
	}
}

func (w *world) prepare(n *node, era, number int, founds bool) {
	n.now.mayEnd = true
	n.before, n.next = nil, w.start(n, era, number, founds)
	w.enterIfSealed(n)
}

func (w *world) anchor(n *node) {
	if n.machine.runs {
		if n.machine.at > n.now.base {
			w.keep(n, n.machine)
		}
	} else if from := w.eras[n.now.id].leader; from == n && w.keeps(statelessLeaderYields) {
		w.yield(n, n.now)
	} else if from != nil {
		if w.keep(n, from.machine); n.anchored() {
			w.count["fetched states"]++
		}
	}
}

// yield is for a leader without a state. It hands over or restarts, once the others have its log.
func (w *world) yield(n *node, led *instance) {
	for _, o := range w.nodes {
		if e := w.engine(o, led.id); e != nil && o != n {
			w.hear(o, e)
		}
	}
	led.leads = 0
}

// poll asks the members. Each answer is of its own time.
func (w *world) poll(n *node, has func(report) bool) (have set) {
	for i, o := range w.nodes {
		if o.now != nil && w.rand.IntN(4) != 0 {
			n.heard[i] = report{}
			if o.next != nil && slices.Contains(o.ran, o.next.id) {
				n.heard[i].next, n.heard[i].begun = o.next.id, o.next.through > 0
			}
			if o.anchored() {
				n.heard[i].anchoredIn = o.now.id
			}
		}
		if has(n.heard[i]) {
			have |= o.self
		}
	}
	return have & n.record.members
}

// warm has the steps of the two eras' leaders, up to the seal.
func (w *world) warm(n *node) {
	r, old := n.record, n.now
	w.finishRevocation(old)
	if n.next.outside && w.poll(n, func(s report) bool { return s.next == r.to && s.begun }) == 0 {
		return
	} else if !n.next.outside && n.next.through == 0 && w.keeps(firstEntry) {
		w.propose(n.next, entry{kind: begin})
		return
	}
	if old.leads == 0 || w.eras[r.to].dead {
		return
	}
	if r.decided && (old.maySeal == permit{r.to, old.leads} || !w.keeps(ownDecision)) {
		if w.propose(old, entry{seal, r.to}) != 0 && n.next.outside {
			w.count["seals by leavers"]++
		}
		return
	} else if r.decided {
		if w.rand.IntN(4) == 0 { // so that the mail does not grow faster than it is delivered
			w.decide(old, r)
		}
		return
	}
	started := w.poll(n, func(s report) bool { return s.next == r.to })
	switch {
	case w.fixed:
		if r.late = r.members &^ started; w.mayDecide(r, started) && w.confirms(old) {
			w.decide(old, r)
		}
	case old.members != r.members && w.keeps(sameMembers):
		w.tell(calledOff, r)
	case started != r.members && (w.keeps(allStart) || !started.isMajority(r.members)):
	case old.changing && w.keeps(sameMembers):
	case !w.confirms(old) && w.keeps(leaderIsConfirmed):
	default:
		if w.decide(old, r); !w.keeps(sealOnlyIfDecided) {
			w.propose(old, entry{seal, r.to})
		}
	}
}

// timeOut is what a leader does when it has waited too long for the decision, or for the next era.
func (w *world) timeOut(n *node) {
	switch e := n.now; {
	case e.leads == 0 || n.record.to == 0 || e.id != n.record.id:
	case !n.record.decided && w.keeps(callOffInTime):
		w.tell(calledOff, n.record)
	case n.record.decided && w.keeps(revokeInTime):
		w.commands++
		x := entry{barrier, w.commands}
		e.maySeal, e.revocations, e.revoking = permit{}, e.revocations+1, revocation{n.record, w.propose(e, x), x}
		w.finishRevocation(e)
	}
}

// finishRevocation calls a decided switch off, once the leader's barrier is committed without a seal before it.
func (w *world) finishRevocation(e *instance) {
	v := e.revoking
	if v.at != 0 && (e.through >= v.at && e.end == 0 && w.eras[e.id].committed[v.at-1] == v.barrier || !w.keeps(barrierFirst)) {
		v.of.unsealed, e.revoking = e.base+v.at, revocation{}
		w.tell(calledOff, v.of)
	}
}

// loseNextEra restarts all members of an era in memory, before anybody has sealed. Afterwards the group would be lost.
func (w *world) loseNextEra() {
	c, g := w.group(), w.catalogue()
	if g.decided && !c.sealed && !slices.ContainsFunc(c.tail, func(x entry) bool { return x.kind == seal }) {
		w.eras[g.to].dead = true
	}
}

func (w *world) leadFinish(n *node) {
	r := n.record
	if n.now.leads == 0 {
		return
	}
	counted := r.members
	if counted.size() == 2 {
		counted &^= r.joins
	}
	if w.poll(n, func(s report) bool { return s.anchoredIn == r.to }).isMajority(counted) || !w.keeps(majorityHasSnapshot) {
		w.tell(reached, eras{id: r.to, number: r.number + 1, base: n.now.base, at: r.at})
	}
}

// group is the consensus of the catalogue's era.
func (w *world) group() *consensus { return w.eras[w.catalogue().id] }

// place lets a node start a replica, which a leader can then add.
func (w *world) place(n *node) {
	if g := w.catalogue(); g.to == 0 && !w.placed.has(n) && !n.dead {
		w.placed |= n.self
		n.record = g
	}
}

func (w *world) unplace(removed set) {
	w.placed &^= removed
	for _, n := range w.nodes {
		if removed.has(n) {
			w.crash(n)
		}
	}
}

// changeMembers adds a fourth member, or removes one if the group can do without it.
func (w *world) changeMembers(n *node) {
	if w.fixed {
		w.askForChange(w.anyNode(), w.anyNode())
		return
	}
	e, to := n.now, w.placed
	if e.leads == 0 || e.changing || (n.record.to != 0 || n.next != nil || n.before != nil) && w.keeps(membersAreFrozen) {
		return
	}
	if e.members.size() == nodes {
		if w.hurt || slices.ContainsFunc(w.nodes[:], func(o *node) bool { return o.now == nil || o.now.id != e.id || e.number > 0 && !o.anchored() }) {
			return
		}
		to = e.members &^ w.anyNode().self
	}
	if to != e.members {
		e.changing = w.propose(e, entry{change, int(to)}) != 0
	}
}
