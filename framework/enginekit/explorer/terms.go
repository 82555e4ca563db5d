package explorer

import (
	"slices"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// Random steps seldom get far: many bugs need three or four leaders in a row, each of which reaches only some replicas.
// So most runs consist of such terms. The walker looks at the replicas' logs to choose who leads next, and with whose votes.

// term elects a leader, and lets it work for a short time.
func (k *walker) term() {
	w := k.w
	candidate := k.candidate()
	k.slow, k.distant = nil, nil
	if k.slowDisk > 0 && k.chance(40) {
		k.slow = candidate
	}
	k.connect(candidate, k.oneOf(w.majority(), w.majority(), w.majority(), w.majority(), w.size(), w.size(), w.size()/2))
	if !k.elect(candidate) {
		return
	}
	for _, r := range w.replicas {
		if r != candidate && !r.leads() && k.chance(5*k.cuts) { // a voter may forget its vote
			k.crash(r)
		}
	}
	for range k.oneOf(0, 1, 2, 3, 5) {
		if k.chance(50) {
			k.connect(candidate, 1+k.rng.IntN(w.size()))
		}
		if r := k.anyOf(w.replicas); r != candidate && k.chance(3*k.delay) {
			k.distant = r
		}
		k.request(candidate)
		committed, endsAtCommit := len(w.log), k.chance(30)
		k.flow(func() bool { return endsAtCommit && len(w.log) > committed })
		for _, r := range w.replicas {
			if k.chance(8 * k.snapshots) {
				k.snapshot(r)
			}
			if r != candidate && r.leads() && k.chance(70) { // it has been replaced
				k.do(event{action: []action{read, read, propose, tick}[k.rng.IntN(4)], at: r.id, count: 1})
			}
		}
		if endsAtCommit && len(w.log) > committed {
			return
		}
	}
	if k.chance(30) { // it leaves entries that few others get, or none
		side := k.connect(candidate, k.oneOf(1, w.majority()-1, w.majority()-1))
		if len(side) > 1 && k.chance(5*k.delay) {
			k.distant = side[0]
		}
		k.do(event{action: propose, at: candidate.id, count: k.oneOf(1, 2, 4)})
		k.flow(never)
	}
	if k.chance(8 * k.cuts) {
		k.crash(candidate)
	}
}

func never() bool { return false }

// candidate prefers a replica that lacks a committed entry, or one that has led before.
func (k *walker) candidate() *replica {
	w := k.w
	former := k.filter(func(r *replica) bool { return w.hasLed[r.id] && r.id != w.leaders[w.newestTerm] })
	switch lacking := k.lacking(); {
	case len(lacking) > 0 && k.chance(35):
		return k.anyOf(lacking)
	case len(former) > 0 && k.chance(50):
		return k.anyOf(former)
	}
	return k.anyOf(w.replicas)
}

func (k *walker) filter(keep func(*replica) bool) (kept []*replica) {
	for _, r := range k.w.replicas {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// lacking returns the replicas without the last committed entry.
func (k *walker) lacking() []*replica {
	return k.filter(func(r *replica) bool { return !k.w.holds(r, uint64(len(k.w.log))) })
}

// connect makes a partition in which a replica is the last of so many on its side, and returns that side.
// The others are often those with the shortest logs, whose votes it can get.
func (k *walker) connect(r *replica, count int) []*replica {
	others := k.filter(func(o *replica) bool { return o != r })
	k.rng.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	if k.chance(40) {
		slices.SortStableFunc(others, func(a, b *replica) int { return int(a.node.Last()) - int(b.node.Last()) })
	}
	side := append(others[:max(0, count-1)], r)
	k.endPartition()
	for _, r := range side {
		k.side[r.id] = 1
	}
	return side
}

// electionsMax is how often a candidate tries. It may first have to learn the current term, or get a snapshot.
const electionsMax = 4

// elect tries to make a replica the leader of the newest term. It stops as soon as that leads, with its first messages on their way.
func (k *walker) elect(r *replica) bool {
	w := k.w
	hasWon := func() bool { return r.leads() && r.shown.Term == w.newestTerm }
	for try := 0; try < electionsMax && k.goesOn(); try++ {
		if try%2 == 1 {
			k.expireVoters(r)
		}
		k.do(event{action: tick, at: r.id, count: timeoutTicks})
		k.flow(hasWon)
		if hasWon() {
			return true
		}
	}
	return false
}

// expireVoters makes a candidate's voters give up on their leader: a pre-vote needs that. Their own elections fail.
func (k *walker) expireVoters(candidate *replica) {
	for _, r := range k.w.replicas {
		if r == candidate || k.side[r.id] != k.side[candidate.id] || r.shown.Leader == protocol.None {
			continue
		}
		e := event{action: tick, at: r.id, count: timeoutTicks}
		if r.leads() {
			e.action = outlast
		}
		first := k.ids + 1
		k.apply(e)
		k.w.messages = slices.DeleteFunc(k.w.messages, func(m *message) bool {
			if m.cause != first {
				return false
			}
			m.isLate = k.chance(2 * k.delay)
			return !m.isLate
		})
	}
}

// flow passes messages and finishes writes, until nothing is left to do or isDone returns true.
func (k *walker) flow(isDone func() bool) {
	for k.goesOn() && !isDone() {
		if k.rng.IntN(200) < k.cuts {
			k.crash(k.anyOf(k.w.replicas))
		}
		if k.pass() {
			continue
		}
		writing := k.filter((*replica).needsSync)
		if len(writing) == 0 {
			return
		}
		if r := k.anyOf(writing); k.chance(3 * k.cuts) {
			k.crash(r)
		} else {
			k.do(event{action: sync, at: r.id})
		}
	}
}

// exploit lets a majority that lacks a committed entry go on alone, without faults. That state need not be a bug,
// since a protocol may know the entry in another way. If it is one, the majority now commits something else.
func (k *walker) exploit() {
	lacking := k.lacking()
	if len(lacking) < k.w.majority() || k.w.violation != nil {
		return
	}
	k.w.messages = nil
	h := &healer{world: k.w, id: k.ids, up: lacking}
	h.settle()
}
