package model

import "slices"

// This file has what differs if the engines have fixed members: a switch goes on without a minority, and may have other members.

// startFixed starts an engine, or nothing if the replica has no part in the era.
func (w *world) startFixed(n *node, era, number int) *instance {
	has := n.stores[era] != nil && !n.stores[era].outside
	switch founds := w.mayFound(n, era); {
	case has && (founds || era == 0 || slices.Contains(n.ran, era)):
	case founds:
		n.stores[era] = &store{votes: true}
		if era != n.record.to || n.record.decided {
			w.count["late founders"]++
		}
	default:
		n.stores[era] = &store{outside: true}
		return &instance{id: era, number: number, outside: true}
	}
	return &instance{id: era, number: number, through: n.stores[era].snapshot}
}

func (w *world) mayFound(n *node, era int) bool {
	r, late := n.record, n.record.lateNow
	if era == r.to {
		late = r.late
	}
	switch {
	case era == 0 || !w.eras[era].founders.has(n) || slices.Contains(n.ran, era):
		return false
	case era < n.first && w.keeps(newReplicaWaits):
		return false
	case era == r.to && !r.decided:
		return true
	}
	return w.keeps(lateMembersFound) && (late.has(n) || !w.keeps(onlyLateMembers))
}

// steerFixed takes the steps that only such a group has, and reports whether one was due.
func (w *world) steerFixed(n *node) bool {
	switch {
	case n.now.id != 0 && !n.now.outside && !slices.Contains(n.ran, n.now.id):
		n.ran = append(n.ran, n.now.id)
	case n.now.outside && n.next != nil && n.next.leads != 0 && n.next.through > 0 && w.keeps(statelessLeaderYields):
		w.yield(n, n.next)
	case n.now.outside && n.next != nil && slices.Contains(n.ran, n.next.id) && w.keeps(joinerAsksForBase):
		from := w.anyNode()
		if from.now == nil || from.now.id != n.next.id || !n.record.members.has(from) {
			return false
		}
		w.enter(n, from.now.base)
		n.before = nil
		w.count["bases from members"]++
	default:
		return false
	}
	return true
}

// mayDecide takes the place of the rule that all members start the new era. The product also waits for the joiner,
// which is not needed here.
func (w *world) mayDecide(r eras, started set) bool {
	hasState := func(n *node) bool { return started.has(n) && !r.joins.has(n) }
	return started.isMajority(r.members) && (slices.ContainsFunc(w.nodes[:], hasState) || !w.keeps(oneStays))
}

// isOutside reports whether a running member has no part in the catalogue's era.
func (w *world) isOutside(n *node) bool { return n.now.outside && n.now.id == w.catalogue().id }

// askForChange asks for an era with one node and without another. Each counts only if it can. Only the catalogue limits
// the members, so that no rule depends on the planner.
func (w *world) askForChange(joins, leaves *node) {
	g, members := w.catalogue(), w.group().members
	to := eras{number: g.number, members: members}
	if !members.has(joins) || joins.now != nil && w.isOutside(joins) {
		to.members, to.joins = members|joins.self, joins.self
	}
	if rest := to.members &^ leaves.self; leaves != joins && (rest.size() >= 3 || w.small && rest != 0) {
		to.members = rest
	}
	if len(w.mail) < 4 {
		w.tell(prepared, to)
	}
}

// release stops the replicas that are no members, as the end of a move does.
func (w *world) release() {
	switch g := w.catalogue(); {
	case !w.fixed:
	case g.to == 0 && len(w.mail) == 0:
		w.unplace(w.placed &^ w.group().members)
	case g.decided && w.group().sealed && !w.keeps(leaverStays):
		w.unplace(w.placed &^ g.members)
	}
}

func (w *world) countChange(g eras) {
	before := w.eras[g.id].members
	if g.joins&^before != 0 {
		w.count["joiners"]++
	} else if g.joins != 0 {
		w.count["replacements in place"]++
	}
	if before&^g.members != 0 {
		w.count["leavers"]++
	}
}

// loseReplica gives a node a new replica in the place of one that has lost all its files.
func (w *world) loseReplica(n *node) {
	if !w.fixed || w.hurt {
		return
	}
	w.hurt = true
	w.crash(n)
	g := w.catalogue()
	n.record, n.ran, n.stores, n.first = g, nil, map[int]*store{}, g.at+1
}

// forgetEra takes a node's files back to before it started the decided era, as an old image of its disk does.
func (w *world) forgetEra(n *node) {
	if r := n.record; w.fixed && !w.hurt && r.decided && !r.late.has(n) && n.record == w.catalogue() {
		w.hurt = true
		w.crash(n)
		n.ran = slices.DeleteFunc(n.ran, func(era int) bool { return era == r.to })
		delete(n.stores, r.to)
	}
}

// repair replaces the member that is dead or outside the era, if there is one.
func (w *world) repair() {
	i := slices.IndexFunc(w.nodes[:], func(n *node) bool { return w.group().members.has(n) && (n.dead || w.isOutside(n)) })
	if i < 0 {
		return
	}
	lost, fresh := w.nodes[i], w.nodes[i]
	for _, n := range w.nodes {
		if lost.dead && !w.group().members.has(n) {
			fresh = n
		}
	}
	number := w.catalogue().number
	w.place(fresh)
	w.askForChange(fresh, lost)
	w.calmUntil(func() bool { return w.isQuiet() && w.catalogue().number > number }, "a lost member cannot be replaced")
	w.count["switches"]--
}
