package model

import "slices"

type node struct {
	self set
	dead bool

	// These survive a crash.
	record eras
	ran    []int // the eras whose engines have run here
	stores map[int]*store
	first  int // the lowest ID of an era in which the replica may take part

	process
}

// process is what a crash ends. Its field "now" is nil while the node is down.
type process struct {
	before, now, next *instance
	machine           machine
	proposals         []proposal
	reads             []read
	heard             [nodes]report // may be old
}

func (p *process) row() [3]*instance { return [3]*instance{p.before, p.now, p.next} }

type machine struct {
	runs, stalled bool
	at            int // the group's position
	executed      int // its state is so many commands of world.history
}

type proposal struct {
	in          *instance
	at, command int
}

type read struct {
	acknowledged, seen int       // what world had in these fields when the read began
	in                 *instance // nil until an engine has named the index
	index              int
	settled            bool
}

// start starts an engine.
func (w *world) start(n *node, era, number int, founds bool) *instance {
	if w.fixed {
		return w.startFixed(n, era, number)
	}
	if n.stores[era] == nil {
		n.stores[era] = &store{votes: founds || !w.eras[era].founders.has(n)}
	}
	return &instance{id: era, number: number, through: n.stores[era].snapshot}
}

func (w *world) restart(n *node) {
	if n.now == nil && !n.dead && w.placed.has(n) {
		n.now = w.start(n, n.record.id, n.record.number, false)
		n.now.base, n.now.mayEnd = n.record.base, n.record.to != 0 || w.fixed && w.keeps(alwaysExpectsSeal)
	}
}

func (w *world) crash(n *node) { n.process = process{} }

// announce passes on an engine's entries, up to a seal.
func (w *world) announce(n *node, e *instance, through int) {
	for p := e.through + 1; p <= through; p++ {
		if x := w.eras[e.id].committed[p-1]; x.kind == seal && (e.end == 0 || !w.keeps(firstSealCounts)) {
			e.end, e.sealedFor = p, x.value
		}
	}
	if e.through = through; e.end != 0 {
		e.through = e.end
	}
	w.enterIfSealed(n)
}

func (w *world) enterIfSealed(n *node) {
	base := n.now.base + n.now.end
	if n.now.end != 0 && n.next != nil && n.next.id == n.now.sealedFor && (w.keeps(enterOnCommit) || n.machine.at >= base) {
		w.enter(n, base)
	}
}

func (w *world) enter(n *node, base int) {
	if w.bases[n.next.id] == 0 {
		w.bases[n.next.id] = base
	}
	w.require(w.bases[n.next.id] == base, "replicas disagree on a base")
	n.before, n.now, n.next = n.now, n.next, nil
	n.now.base, n.now.mayEnd = base, w.fixed && w.keeps(alwaysExpectsSeal)
}

// settle tells whether a position that an engine has named is before the seal, and whether that is known yet.
func (w *world) settle(e *instance, at int, by rule) (counts, known bool) {
	if e.end != 0 {
		return at < e.end, true
	}
	return true, at <= e.through || !e.mayEnd || !w.keeps(by)
}

// write proposes a new command, or one that did not happen.
func (w *world) write(n *node) {
	if n.now.leads == 0 {
		return
	}
	w.commands++
	id := w.commands
	if len(w.refused) > 0 {
		id, w.refused = w.refused[0], w.refused[1:]
	}
	if at := w.propose(n.now, entry{command, id}); at != 0 {
		n.proposals = append(n.proposals, proposal{n.now, at, id})
	}
}

// resolve tells clients the outcomes. An engine may know them before it announces the entries.
func (w *world) resolve(n *node) {
	n.proposals = slices.DeleteFunc(n.proposals, func(p proposal) bool {
		log := w.eras[p.in.id].committed
		if p.at > len(log) {
			return false
		}
		switch counts, known := w.settle(p.in, p.at, outcomesWait); {
		case log[p.at-1] != entry{command, p.command}: // the client is told that it may have happened
		case !known:
			return false
		case counts:
			w.acknowledged = append(w.acknowledged, p.command)
		default:
			w.refused = append(w.refused, p.command)
			w.count["void commands"]++
		}
		return true
	})
}

func (w *world) beginRead(n *node) {
	if len(n.reads) < 3 {
		n.reads = append(n.reads, read{acknowledged: len(w.acknowledged), seen: w.seen})
	}
}

// advanceReads takes each read one step further. Followers serve reads too.
func (w *world) advanceReads(n *node) {
	var waiting []read
	for _, r := range n.reads {
		switch {
		case r.in == nil:
			if !n.now.outside && w.hasLeader(n.now.id) && w.quorum(n.now.id) != 0 {
				r.in, r.index = n.now, len(w.eras[n.now.id].committed)
			}
		case !r.settled:
			counts, known := w.settle(r.in, r.index, readsWait)
			if r.settled = counts && known; !counts {
				r.in = nil
			}
		case n.machine.runs && n.machine.at >= r.in.base+r.index:
			w.require(n.machine.executed >= r.seen, "a read is older than an earlier one")
			w.require(w.includes(n.machine, w.acknowledged[:r.acknowledged]), "a read lacks an acknowledged command")
			w.seen = max(w.seen, n.machine.executed)
			w.count["reads"]++
			continue
		}
		waiting = append(waiting, r)
	}
	n.reads = waiting
}

func (w *world) includes(m machine, commands []int) bool {
	return !slices.ContainsFunc(commands, func(id int) bool { return w.numbers[id] == 0 || w.numbers[id] > m.executed })
}

// eraOf returns the era in which a replica has one of the group's positions, or nil.
func (n *node) eraOf(at int) *instance {
	for _, e := range []*instance{n.now, n.before} {
		if e != nil && at > e.base {
			return e
		}
	}
	return nil
}

// entryAt returns an entry that has been announced, unless it is gone.
func (w *world) entryAt(n *node, at int) (x *entry, gone bool) {
	e := n.eraOf(at)
	if e == nil || at-e.base <= n.stores[e.id].compactedUpTo {
		return nil, true
	} else if at-e.base > e.through {
		return nil, false
	}
	return &w.eras[e.id].committed[at-e.base-1], false
}

// load starts a machine from the newest snapshot.
func (w *world) load(n *node) {
	e := n.now
	if n.stores[e.id].snapshot == 0 && n.before != nil {
		e = n.before
	}
	s := n.stores[e.id]
	n.machine = machine{runs: s.snapshot != 0 || e.number == 0 && !e.outside || !w.keeps(neverEmpty), at: e.base + s.snapshot, executed: s.state}
}

func (w *world) apply(n *node) {
	m := &n.machine
	for range 1 + w.rand.IntN(8) {
		x, gone := w.entryAt(n, m.at+1)
		if !m.runs || gone {
			w.load(n)
			return
		}
		if m.stalled = x != nil && x.kind == upgrade && !w.seesVerdict(n); x == nil || m.stalled {
			break
		}
		if m.at++; x.kind == command {
			w.execute(m, x.value)
		}
	}
	w.enterIfSealed(n)
}

func (w *world) seesVerdict(n *node) bool {
	for at := n.machine.at + 2; ; at++ {
		if x, _ := w.entryAt(n, at); x == nil || x.kind == verdict {
			return x != nil
		}
	}
}

func (w *world) execute(m *machine, id int) {
	if m.executed == len(w.history) {
		w.require(w.numbers[id] == 0, "a command runs twice")
		w.history = append(w.history, id)
		w.numbers[id] = len(w.history)
	}
	w.require(w.history[m.executed] == id, "replicas execute different commands")
	m.executed++
}

func (w *world) endUpgrade(n *node) {
	if n.machine.stalled {
		w.propose(n.now, entry{kind: verdict})
	}
}

// keep stores a machine's state as a replica's snapshot.
func (w *world) keep(n *node, m machine) {
	e := n.eraOf(m.at)
	if !m.runs || e == nil {
		return
	}
	s, at := n.stores[e.id], m.at-e.base
	if at <= s.snapshot || at > e.through || at == e.end && w.keeps(noSnapshotAtSeal) {
		return
	}
	if s.snapshot, s.state = at, m.executed; w.rand.IntN(2) == 0 {
		s.compactedUpTo = at
	}
}

func (n *node) anchored() bool { return n.now.number > 0 && n.stores[n.now.id].snapshot != 0 }
