package explorer

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const (
	progress = "progress"
	// healTicks is the time in which a majority without faults must work again. In a bare one, only one replica may be able to
	// win, and a correct Raft without a pre-vote then loses many elections in a row.
	healTicks = 100 * protocol.ElectionTicks
	// floodMax is how many messages one tick may cause.
	floodMax = 10_000
	// firstHealID is above the ids of the walk.
	firstHealID = 1 << 20
)

// checkProgress ends all faults, and loses the messages that are on their way.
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

// heal demands progress. In some runs a minority first stays down, and some end with a leadership transfer.
func (w *world) heal() {
	h := &healer{world: w, id: firstHealID}
	rng := rand.New(rand.NewPCG(w.seed, 1))
	order := rng.Perm(w.size())
	var down []string
	var lacks, state string
	if minority := order[w.majority():]; len(minority) > 0 && rng.IntN(2) == 0 {
		for i, r := range w.replicas {
			if slices.Contains(minority, i) {
				down = append(down, name(r.id))
			} else {
				h.up = append(h.up, r)
			}
		}
		lacks = h.settle()
		if lacks != "" {
			state = h.describe()
		}
	}
	h.up = w.replicas
	h.demand("without any fault") // if this fails too, it is the simpler failure
	if lacks != "" {
		h.violate(progress, "%d ticks after the last event, with %s down and no other fault, %s\n%s", healTicks, strings.Join(down, " and "), lacks, state)
	}
	if rng.IntN(4) == 0 {
		h.demandTransfer(w.replicas[order[0]])
	}
}

// healer runs some replicas without faults. Time passes equally for them. The others are down, and get no messages.
type healer struct {
	*world
	id int
	up []*replica
}

func (h *healer) do(e event) bool {
	h.id++
	e.id = h.id
	return h.apply(e)
}

func (h *healer) isUp(id protocol.ID) bool { return slices.Contains(h.up, h.replicas[id-1]) }

func (h *healer) demand(condition string) {
	if lacks := h.settle(); lacks != "" {
		h.violate(progress, "%d ticks after the last event, %s, %s\n%s", healTicks, condition, lacks, h.describe())
	}
}

// settle goes on until a new command is committed everywhere, and a read is answered. It returns what is still missing after healTicks.
func (h *healer) settle() (lacks string) {
	for _, r := range h.up {
		h.do(event{action: endHandover, at: r.id})
		h.do(event{action: sync, at: r.id})
	}
	acked, reads := h.acked, h.readsServed
	for i := 0; i < healTicks && h.violation == nil; i++ {
		for _, r := range h.up {
			h.do(event{action: tick, at: r.id, count: 1})
			if h.acked == acked && h.oldestWaiting() == 0 {
				h.do(event{action: propose, at: r.id})
			} else if h.acked > acked && h.readsServed == reads && len(r.reads) == 0 {
				h.do(event{action: read, at: r.id})
			}
		}
		h.deliverAll()
		lacks = h.lacks(acked, reads)
		if lacks == "" {
			break
		}
	}
	return lacks
}

func (h *healer) deliverAll() {
	for count := 0; len(h.messages) > 0 && h.violation == nil; count++ {
		switch m := h.messages[0]; {
		case count == floodMax:
			h.violate(progress, "the replicas send messages without end, although no time passes: now %s from %s to %s\n%s", m.Name, name(m.from), name(m.To), h.describe())
		case h.isUp(m.To):
			h.do(m.delivery())
		default:
			h.messages = h.messages[1:]
		}
	}
}

// demandTransfer allows less time than an election timeout, so only protocol.Campaigner can make the successor lead.
func (h *healer) demandTransfer(to *replica) {
	i := slices.IndexFunc(h.up, (*replica).leads)
	if i < 0 || !h.do(event{action: handOver, at: h.up[i].id, to: to.id}) {
		return
	}
	const ticks = protocol.ElectionTicks - 1
	for range ticks {
		for _, r := range h.up {
			h.do(event{action: tick, at: r.id, count: 1})
		}
		h.deliverAll()
		if to.leads() {
			h.demand("after a leadership transfer and without any fault")
			return
		}
	}
	h.violate(progress, "%d ticks after %s began to transfer leadership to %s, without any fault, that does not lead: it needs Status.Match, and a Campaign that wins at once\n%s",
		ticks, name(h.up[i].id), name(to.id), h.describe())
}

// oldestWaiting returns the oldest command that waits at a running replica, or 0.
func (h *healer) oldestWaiting() (oldest uint64) {
	for ref, at := range h.waiting {
		if h.isUp(at) && (oldest == 0 || ref < oldest) {
			oldest = ref
		}
	}
	return oldest
}

// lacks says what the group has yet to do, given the counts of results at the end of the faults.
func (h *healer) lacks(acked, reads int) string {
	switch waiting := h.oldestWaiting(); {
	case !slices.ContainsFunc(h.up, (*replica).leads):
		return "there is no leader"
	case waiting != 0 && h.voided[commandName(waiting)] != 0:
		return fmt.Sprintf("%s still leads, and its client waits for %s. That is committed at index %d, but after a command of a later term, so the kit has made it a no-op. "+
			"The kit is for protocols with one leader: a leader must step down when a later term commits",
			name(h.waiting[waiting]), commandName(waiting), h.voided[commandName(waiting)])
	case waiting != 0:
		return "a leader has still not committed a command"
	case h.acked == acked:
		return "no command has been committed"
	case h.readsServed == reads, slices.ContainsFunc(h.up, func(r *replica) bool { return len(r.reads) > 0 }):
		return "a leader has still not confirmed a read"
	}
	for _, r := range h.up {
		if r.history.Last() < uint64(len(h.log)) {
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

// findChatter returns the names of the messages that the followers of an idle group send at their ticks, such as the pings of
// a failure detector, and of the replies to those. They would otherwise end each wait, and take most steps of a walk.
func findChatter(s setup) (names []string) {
	s.seed = 1
	w := newWorld(s, nil)
	h := &healer{world: w, up: w.replicas}
	if h.settle() != "" {
		return nil
	}
	for range timeoutTicks {
		for _, r := range w.replicas {
			h.do(event{action: tick, at: r.id, count: 1})
			first := len(w.events)
			h.deliverAll()
			for _, e := range w.events[first:] {
				if !r.leads() && !slices.Contains(names, e.name) {
					names = append(names, e.name)
				}
			}
		}
	}
	return names
}
