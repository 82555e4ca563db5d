package vsr_test

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// world is one state of the search: the replicas, the network, the faults in effect, and the rest of the scenario.
type world struct {
	*setting
	hosts  [hostsMax + 1]*host // by ID
	checks *properties
	agenda []move // the steps of the scenario that are still to come

	queue   []*vsr.Message // in flight, oldest first
	delayed []*vsr.Message // until nothing else is in flight
	held    []*vsr.Message // until the faults end
	sent    []sentMessage  // the different messages so far, while a deviation is left to repeat one

	cut                [hostsMax + 1]idSet // by sender: the receivers that it does not reach
	paused, slow, hung idSet               // the disks in "slow" wait like "delayed", and those in "hung" like "held"

	commands, reads uint64 // how many were accepted
	readsHash       uint64 // of the lowest correct result of each read

	left       int   // deviations that the run may still have
	moves      int   // since the beginning of the run
	refusals   int   // of membership changes and transfers
	owned      idSet // the hosts that no other world shares
	ownsChecks bool
	trace      []string // only in a replay
}

// setting is what all worlds of one search share.
type setting struct {
	cfg     vsr.Config
	pcg     rand.PCG
	rng     *rand.Rand
	tracing bool
	inputs  int // to the core, in all runs together
}

const hostsMax = 8

type idSet uint16

func (s idSet) has(id vsr.ID) bool { return s>>id&1 != 0 }
func (s *idSet) add(id vsr.ID)     { *s |= 1 << id }
func (s *idSet) remove(id vsr.ID)  { *s &^= 1 << id }

func (s idSet) String() (letters string) {
	for id := range vsr.ID(hostsMax + 1) {
		if s.has(id) {
			letters += letter(id)
		}
	}
	return letters
}

type sentMessage struct {
	*vsr.Message
	hash uint64
}

var (
	hashHost, hashMessage = hasherOf[hostState](), hasherOf[vsr.Message]()
	copyHost, copyChecks  = copierOf[host](), copierOf[properties]()
)

func newWorld(cfg vsr.Config, checks *properties) *world {
	s := &setting{cfg: cfg}
	s.rng = rand.New(&s.pcg)
	return &world{setting: s, checks: checks}
}

// fork returns a world that continues independently. The two share hosts and checks until they change them.
func (w *world) fork() *world {
	w.owned, w.ownsChecks = 0, false
	c := *w
	c.queue, c.delayed, c.held = slices.Clone(w.queue), slices.Clone(w.delayed), slices.Clone(w.held)
	c.sent, c.trace = slices.Clip(w.sent), slices.Clip(w.trace)
	return &c
}

// own returns a host that the caller may change.
func (w *world) own(id vsr.ID) *host {
	if !w.owned.has(id) {
		w.hosts[id] = copyHost(w.hosts[id])
		w.owned.add(id)
	}
	w.hosts[id].hash = 0
	return w.hosts[id]
}

// props returns the checks, which the caller may change.
func (w *world) props() *properties {
	if !w.ownsChecks {
		w.checks, w.ownsChecks = copyChecks(w.checks), true
	}
	return w.checks
}

func (w *world) failed() bool { return len(w.checks.broken) > 0 }

// ids yields the ID of every host.
func (w *world) ids(yield func(vsr.ID) bool) {
	for id := vsr.ID(1); id <= hostsMax; id++ {
		if w.hosts[id] != nil && !yield(id) {
			return
		}
	}
}

// isRunning reports whether a replica takes input.
func (w *world) isRunning(id vsr.ID) bool {
	return id <= hostsMax && w.hosts[id] != nil && w.hosts[id].core != nil && !w.paused.has(id)
}

// hash identifies the state, apart from the messages in w.sent. Of what the checks remember, it covers
// the applied ops and the reads.
func (w *world) hash() uint64 {
	h := mixHash(0, uint64(len(w.agenda)), uint64(w.paused), uint64(w.slow), uint64(w.hung), w.commands, w.readsHash)
	for id := range w.ids {
		n := w.hosts[id]
		if n.hash == 0 {
			n.hash = hashHost(&n.hostState)
		}
		h = mixHash(h, n.hash, uint64(w.cut[id]))
	}
	for _, list := range [...][]*vsr.Message{w.queue, w.delayed, w.held} {
		h = mixHash(h, uint64(len(list)))
		for _, m := range list {
			h = mixHash(h, hashMessage(m))
		}
	}
	if history := w.checks.history; len(history) > 0 {
		h = mixHash(h, uint64(history[len(history)-1].Checksum))
	}
	return h
}

// sentHash identifies the set of messages in w.sent.
func (w *world) sentHash() (sum uint64) {
	for _, m := range w.sent {
		sum += m.hash
	}
	return sum
}

// post puts a message on the network. A cut link loses it.
func (w *world) post(m *vsr.Message) {
	if m.To > hostsMax || w.hosts[m.To] == nil {
		return
	}
	w.remember(m)
	if !w.cut[m.From].has(m.To) {
		w.queue = append(w.queue, m)
	}
}

// remember keeps a message, so that a copy of it can arrive late.
func (w *world) remember(m *vsr.Message) {
	if w.left == 0 {
		return
	}
	if h := hashMessage(m); !slices.ContainsFunc(w.sent, func(x sentMessage) bool { return x.hash == h }) {
		w.sent = append(w.sent, sentMessage{m, h})
	}
}

// pop takes the oldest message from the network.
func (w *world) pop() *vsr.Message {
	m := w.queue[0]
	w.queue = w.queue[1:]
	return m
}

// note adds a line to the trace. Callers on a hot path check w.tracing first.
func (w *world) note(format string, args ...any) {
	if w.tracing {
		w.trace = append(w.trace, fmt.Sprintf(format, args...))
	}
}
