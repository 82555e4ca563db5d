package explorer

import (
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const (
	// walkSteps is the length of a run with three replicas.
	walkSteps = 300
	// timeoutTicks is enough for a follower to time out.
	timeoutTicks = 4 * protocol.ElectionTicks
	// messagesMax bounds the network. The oldest messages are lost.
	messagesMax = 200
)

// walker draws the events of a run. Each run has its own mix of faults, and some have none of a kind,
// because a fault that is always there hides the bugs that need its absence.
type walker struct {
	w   *world
	rng *rand.Rand
	// The chances of a fault, in percent.
	timeouts, cuts, snapshots, partitions, transfers, loss, delay, reorder, slowDisk, slowSnapshots int
	// isLateForLeaders keeps late messages until their receiver leads.
	isLateForLeaders bool

	// side has the side of a partition for each replica. Messages between the sides wait, are late, or are lost.
	side []int
	// slow is the replica whose writes end only when nothing else can happen, or nil.
	slow *replica
	// distant is the replica whose messages are all late, or nil.
	distant *replica
	// steps counts down to the end of the faults.
	steps, ids int
}

// walk makes a run. Some runs take random steps, and the others go from leader to leader: see terms.go.
func walk(s setup) *world {
	k := &walker{w: newWorld(s, nil), rng: rand.New(rand.NewPCG(s.seed, 0)), side: make([]int, s.size()+1), steps: walkSteps * s.size() / 3}
	k.timeouts, k.cuts, k.snapshots, k.partitions, k.transfers = k.oneOf(2, 5, 10), k.oneOf(0, 1, 3, 6), k.oneOf(0, 0, 2, 8), k.oneOf(0, 2, 4, 8), k.oneOf(0, 0, 5)
	k.loss, k.delay, k.reorder = k.oneOf(0, 0, 5, 25), k.oneOf(0, 5, 15), k.oneOf(0, 10, 50)
	k.slowDisk, k.slowSnapshots = k.oneOf(0, 0, 10, 40), k.oneOf(0, 50, 90)
	k.isLateForLeaders = k.chance(50)
	isRandom := k.chance(30)
	for k.goesOn() {
		if isRandom {
			k.step()
		} else {
			k.term()
		}
	}
	k.exploit()
	amongFaults := k.w.reached
	k.w.checkProgress()
	k.w.reached = amongFaults
	return k.w
}

func (k *walker) goesOn() bool { return k.steps > 0 && k.w.violation == nil }

func (k *walker) chance(percent int) bool { return k.rng.IntN(100) < percent }

func (k *walker) oneOf(choices ...int) int { return choices[k.rng.IntN(len(choices))] }

func (k *walker) anyOf(replicas []*replica) *replica { return replicas[k.rng.IntN(len(replicas))] }

// do takes a step. A replica's late messages arrive mostly when it changes its role, or begins a write or a read.
func (k *walker) do(e event) {
	r := k.w.replicas[e.at-1]
	was, wasWriting := r.shown, r.needsSync()
	k.apply(e)
	hasChanged := r.shown != was && r.shown.Role != protocol.Follower || r.needsSync() && !wasWriting || e.action == read
	if k.isLateForLeaders && !r.leads() || !k.chance(3) && !(hasChanged && k.chance(50)) {
		return
	}
	for _, m := range slices.Clone(k.w.messages) {
		if m.isLate && m.To == r.id && k.chance(70) {
			k.apply(m.delivery())
		}
	}
}

func (k *walker) apply(e event) {
	w := k.w
	k.steps--
	k.ids++
	e.id, e.isSlow = k.ids, k.chance(k.slowDisk) || w.replicas[e.at-1] == k.slow
	e.isBatched = e.action == deliver && e.isSlow && k.chance(10)
	w.apply(e)
	k.passChatter()
	if extra := len(w.messages) - messagesMax; extra > 0 {
		w.messages = slices.Delete(w.messages, 0, extra)
	}
	if len(k.lacking()) >= w.majority() {
		k.steps = 0 // see exploit
	}
}

// passChatter delivers chatter at once, unless a partition loses it. It takes no step, and draws no random number.
func (k *walker) passChatter() {
	w := k.w
	for count := 0; len(w.chatter) > 0 && count < messagesMax && w.violation == nil; count++ {
		i := slices.IndexFunc(w.messages, w.isChatter)
		if i < 0 {
			return
		}
		m := w.messages[i]
		if k.isCut(m) {
			w.messages = slices.Delete(w.messages, i, i+1)
			continue
		}
		k.ids++
		e := m.delivery()
		e.id, e.isSlow, e.isBatched = k.ids, w.replicas[m.To-1].needsSync(), w.replicas[m.To-1].isBatching
		w.apply(e)
	}
}

// step takes a random step.
func (k *walker) step() {
	r := k.anyOf(k.w.replicas)
	switch {
	case k.chance(k.partitions):
		k.partition()
	case k.chance(k.cuts):
		k.crash(r)
	case k.chance(k.snapshots):
		k.snapshot(r)
	case k.chance(k.timeouts):
		k.timeOut(r)
	case r.needsSync() && k.chance(30):
		k.do(event{action: sync, at: r.id})
	case r.leads() && k.chance(40):
		k.request(r)
	case k.pass():
	case k.chance(40): // a side without a leader should get one soon
		k.timeOut(r)
	default:
		k.do(event{action: tick, at: r.id, count: 1})
	}
}

func (k *walker) crash(r *replica) {
	if r.leads() && k.chance(10) {
		k.do(event{action: stall, at: r.id})
		return
	}
	k.do(event{action: cutPower, at: r.id, keepsWrite: k.chance(30)})
}

func (k *walker) snapshot(r *replica) {
	k.do(event{action: snapshot, at: r.id, count: k.oneOf(0, 0, 1), behind: k.oneOf(0, 0, 0, 1)})
}

func (k *walker) timeOut(r *replica) {
	e := event{action: tick, at: r.id, count: timeoutTicks}
	if r.leads() && k.chance(10) {
		e.action = outlast
	}
	k.do(e)
}

// request gives a leader something to do.
func (k *walker) request(r *replica) {
	e := event{at: r.id}
	switch {
	case k.chance(k.transfers):
		e.action, e.to = handOver, protocol.ID(k.rng.IntN(k.w.size()+1))
	case !r.node.TakesProposals() && k.chance(30):
		e.action = endHandover
	case k.chance(50):
		e.action, e.count = propose, k.oneOf(1, 1, 2, 3)
	case k.chance(50):
		e.action = read
	default:
		e.action, e.count = tick, 1
	}
	k.do(e)
}

// partition heals the network, or splits it anew. A leader is often alone.
func (k *walker) partition() {
	k.steps--
	k.endPartition()
	kind := k.rng.IntN(4)
	for _, r := range k.w.replicas {
		if kind == 1 && k.chance(40) || kind >= 2 && r.leads() && k.chance(70) {
			k.side[r.id] = 1
		}
	}
}

// endPartition loses most of the messages between the sides, and makes some late.
func (k *walker) endPartition() {
	k.w.messages = slices.DeleteFunc(k.w.messages, func(m *message) bool {
		if m.isLate || !k.isCut(m) {
			return false
		}
		m.isLate = k.chance(2*k.delay) || m.Snapshot != nil && k.chance(k.slowSnapshots)
		return !m.isLate && k.chance(85)
	})
	clear(k.side)
}

func (k *walker) isCut(m *message) bool { return k.side[m.from] != k.side[m.To] }

// pass delivers, delays or loses a message, usually the oldest. It returns false if there is none.
func (k *walker) pass() bool {
	var picked *message
	isRandom, count := k.chance(k.reorder), 0
	for _, m := range k.w.messages {
		if m.isLate || k.isCut(m) {
			continue
		}
		count++
		if count == 1 || isRandom && k.rng.IntN(count) == 0 {
			picked = m
		}
	}
	switch {
	case picked == nil:
		return false
	case k.chance(k.loss):
		k.w.take(picked.delivery())
	case k.w.replicas[picked.from-1] == k.distant, k.chance(k.delay), picked.Snapshot != nil && k.chance(k.slowSnapshots):
		picked.isLate = true
	default:
		k.do(picked.delivery())
	}
	return true
}
