package explorer

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const (
	walkEvents = 300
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
	timeouts, cuts, snapshots, partitions, loss, reorder, slowDisk int

	// side has the side of a partition for each replica. Messages between the sides wait, or are lost.
	side []int
	ids  int
}

// walk makes a run.
func walk(s setup) *world {
	rng := rand.New(rand.NewPCG(s.seed, 0))
	oneOf := func(choices ...int) int { return choices[rng.IntN(len(choices))] }
	k := &walker{
		w: newWorld(s, nil), rng: rng, side: make([]int, s.size()+1),
		timeouts: oneOf(2, 5, 10), cuts: oneOf(0, 1, 3, 6), snapshots: oneOf(0, 0, 2, 8), partitions: oneOf(0, 2, 4, 8),
		loss: oneOf(0, 0, 5, 25), reorder: oneOf(0, 10, 50), slowDisk: oneOf(0, 0, 10, 40),
	}
	for i := 0; i < walkEvents*s.size()/3 && k.w.violation == nil; i++ {
		k.step()
	}
	k.w.checkProgress()
	return k.w
}

func (k *walker) chance(percent int) bool { return k.rng.IntN(100) < percent }

func (k *walker) step() {
	w := k.w
	if extra := len(w.messages) - messagesMax; extra > 0 {
		w.messages = slices.Delete(w.messages, 0, extra)
	}
	k.ids++
	r := w.replicas[k.rng.IntN(len(w.replicas))]
	e := event{id: k.ids, at: r.id, isSlow: k.chance(k.slowDisk)}
	switch {
	case k.chance(k.partitions):
		k.partition()
		return
	case k.chance(k.cuts):
		e.action, e.keepsWrite = cutPower, k.chance(30)
	case k.chance(k.snapshots):
		e.action, e.count = snapshot, k.rng.IntN(3)/2
	case k.chance(k.timeouts):
		e.action, e.count = tick, timeoutTicks
	case r.writing != nil && k.chance(30):
		e.action, e.isSlow = sync, false
	case r.shown.Role == protocol.Leader && k.chance(40):
		e.action, e.count = []action{propose, propose, read, tick}[k.rng.IntN(4)], 1
	default:
		m := k.pick()
		switch {
		case m == nil:
			e.action, e.count = tick, k.idleTicks()
		case k.chance(k.loss):
			m.isLost = true
			return
		default:
			e.action, e.at, e.from, e.name, e.cause = deliver, m.To, m.from, m.Name, m.cause
		}
	}
	w.apply(e)
}

// idleTicks lets time pass when no message can be delivered. A side without a leader should get one soon.
func (k *walker) idleTicks() int {
	if k.chance(40) {
		return timeoutTicks
	}
	return 1
}

// partition heals the network, or splits it anew. A leader is often alone.
func (k *walker) partition() {
	for _, m := range k.w.messages {
		m.isLost = m.isLost || k.side[m.from] != k.side[m.To] && k.chance(70)
	}
	clear(k.side)
	kind := k.rng.IntN(4)
	for _, r := range k.w.replicas {
		if kind == 1 && k.chance(40) || kind >= 2 && r.shown.Role == protocol.Leader && k.chance(70) {
			k.side[r.id] = 1
		}
	}
}

// pick returns a message that can be delivered, usually the oldest.
func (k *walker) pick() (picked *message) {
	isRandom, count := k.chance(k.reorder), 0
	for _, m := range k.w.messages {
		if m.isLost || k.side[m.from] != k.side[m.To] {
			continue
		}
		if !isRandom {
			return m
		}
		count++
		if k.rng.IntN(count) == 0 {
			picked = m
		}
	}
	return picked
}

const (
	progress = "progress"
	// healTicks is the time in which a group without faults must work again.
	healTicks = 30 * protocol.ElectionTicks
	// floodMax is how many messages one tick may cause.
	floodMax = 10_000
	// firstHealID is above the ids of the walk.
	firstHealID = 1 << 20
)

// checkProgress ends all faults, and loses the messages that are on their way. Time then passes equally for all replicas.
func (w *world) checkProgress() {
	if w.violation != nil {
		return
	}
	faults, told := len(w.events), w.story
	w.messages, w.story = nil, nil
	w.heal()
	w.story = told
	if w.violation != nil && w.violation.check == progress {
		w.events = w.events[:faults] // a replay heals by itself
	}
}

func (w *world) heal() {
	id := firstHealID
	do := func(e event) {
		id++
		e.id = id
		w.apply(e)
	}
	acked, reads := w.acked, w.readsServed
	for i := 0; i < healTicks && w.violation == nil; i++ {
		for _, r := range w.replicas {
			do(event{action: tick, at: r.id, count: 1})
			if w.acked == acked && len(w.waiting) == 0 {
				do(event{action: propose, at: r.id})
			} else if w.acked > acked && w.readsServed == reads && len(r.reads) == 0 {
				do(event{action: read, at: r.id})
			}
		}
		for count := 0; len(w.messages) > 0 && w.violation == nil; count++ {
			m := w.messages[0]
			if count == floodMax {
				w.violate(progress, "the replicas send messages without end, although no time passes: now %s from %s to %s\n%s", m.Name, name(m.from), name(m.To), w.describe())
			}
			do(event{action: deliver, at: m.To, from: m.from, name: m.Name, cause: m.cause})
		}
		if w.lacks(acked, reads) == "" {
			return
		}
	}
	w.violate(progress, "%d ticks after the last event, without any fault, %s\n%s", healTicks, w.lacks(acked, reads), w.describe())
}

// lacks says what the group has yet to do, given the counts of results at the end of the faults.
func (w *world) lacks(acked, reads int) string {
	switch {
	case !slices.ContainsFunc(w.replicas, func(r *replica) bool { return r.shown.Role == protocol.Leader }):
		return "there is no leader"
	case len(w.waiting) > 0:
		return "a leader has still not committed a command"
	case w.acked == acked:
		return "no command has been committed"
	case w.readsServed == reads, slices.ContainsFunc(w.replicas, func(r *replica) bool { return len(r.reads) > 0 }):
		return "a leader has still not confirmed a read"
	}
	for _, r := range w.replicas {
		if r.history.Last() < uint64(len(w.log)) {
			return name(r.id) + " has not caught up"
		}
	}
	return ""
}

func (w *world) describe() string {
	var lines []string
	for _, r := range w.replicas {
		lines = append(lines, fmt.Sprintf("  %s: %s in term %d, trimmed %d, committed %d, last %d",
			name(r.id), r.shown.Role, r.shown.Term, r.history.Trimmed(), r.history.Last(), r.node.Last()))
	}
	return strings.Join(lines, "\n")
}
