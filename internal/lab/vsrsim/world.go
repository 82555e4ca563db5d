package vsrsim

import (
	"fmt"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// world is a whole cluster with its clients and faults. It is used by one goroutine and
// depends only on its seed and options.
type world struct {
	o       Options
	now     uint64 // the simulated time, in microticks
	timers  timerQueue
	events  int
	hash    uint64
	counts  Counters
	check   checker
	failure *Failure
	observe func(*Event)

	// One random generator for each concern.
	dNet, dHold, dReplay, dCut, dDisk, dRot, dCrash, dPause, dWork, dOps, dNode, dSnap, dLive, dPlot, dFull, dDoubt, dDemote, dBackup, dReturn *rng

	nodes   []*node
	network network
	clients []client
	reads   uint64 // number of read tokens issued

	slots []vsr.Slot // reused by start

	configs []vsr.Membership // every configuration known to be committed, by epoch and op
	pending []vsr.Membership // requested configurations that may still be committed

	ambush     ambush
	quorumLost bool // the group's data is lost, because too many memory-mode voters restarted without a log

	healing        bool // the second phase of the run: some replicas have no more faults and must make progress
	core           [nodesMax]bool
	clientsStopped bool // clients send no new commands
}

// nodesMax is the largest number of nodes in a run, including removed ones.
const nodesMax = 32

func (w *world) init(seed uint64, o Options, observe func(*Event)) {
	*w = world{o: o, observe: observe, hash: 0xcbf29ce484222325}
	for _, d := range []struct {
		to   **rng
		name string
	}{{&w.dNet, "net"}, {&w.dHold, "hold"}, {&w.dReplay, "replay"}, {&w.dCut, "cut"}, {&w.dDisk, "disk"}, {&w.dRot, "rot"}, {&w.dCrash, "crash"},
		{&w.dPause, "pause"}, {&w.dWork, "work"}, {&w.dOps, "operator"}, {&w.dNode, "node"}, {&w.dSnap, "snapshot"}, {&w.dLive, "live"}, {&w.dPlot, "plot"}, {&w.dBackup, "backup read"},
		{&w.dFull, "full"}, {&w.dDoubt, "doubt"}, {&w.dDemote, "demote"}, {&w.dReturn, "return"}} {
		*d.to = newRNG(seed, d.name)
	}
	w.check.limits = limits{
		entryBytes: max(o.RepairBytes, o.BatchMax*commandBytes), headers: o.Pipeline + 1, chunkBytes: o.ChunkBytes, queue: 50_000,
	}
	members := make([]vsr.Member, 0, o.Voters+o.Learners)
	for i := range o.Voters + o.Learners {
		role := vsr.Voter
		if i >= o.Voters {
			role = vsr.Learner
		}
		members = append(members, vsr.Member{ID: vsr.ID(i + 1), Role: role, Name: nodeName(vsr.ID(i + 1))})
	}
	first := vsr.NewMembership(members...)
	w.configs = []vsr.Membership{first}
	for range members {
		w.addNode(&vsr.Record{Members: first, Virgin: true})
	}
	for _, n := range w.nodes {
		w.start(n)
	}
	w.clients = make([]client, o.Clients)
	for i := range w.clients {
		w.clients[i].target = w.dWork.pick(len(w.nodes))
		w.after(w.dWork.below(o.Think+1), timer{kind: clientDue, arg: uint32(i)})
	}
	w.scheduleFaults()
}

func (w *world) addNode(rec *vsr.Record) *node {
	n := &node{index: len(w.nodes), id: vsr.ID(len(w.nodes) + 1)}
	n.disk.record, n.disk.lazyTrim = rec, w.o.LazyDisk
	w.nodes = append(w.nodes, n)
	return n
}

func (w *world) node(id vsr.ID) *node {
	if id == 0 || int(id) > len(w.nodes) {
		return nil
	}
	return w.nodes[id-1]
}

func (w *world) after(d uint64, h timer) {
	h.at = w.now + d
	w.timers.add(h)
}

func (w *world) ticks(n uint64) uint64 { return n * microticks }

// run continues until the limit of events or time is reached, or a check fails.
func (w *world) run(events int, until uint64) {
	for w.events < events && w.failure == nil {
		if len(w.timers.heap) == 0 || w.timers.heap[0].at > until {
			return
		}
		h, _ := w.timers.next()
		w.now = h.at
		w.events++
		w.fire(&h)
		if v := w.check.violation; v != nil {
			w.fail(v.kind, v.what)
		}
	}
}

func (w *world) fail(kind, what string) {
	if w.failure == nil {
		w.failure = &Failure{Kind: kind, What: what, Event: w.events, Tick: w.now / microticks}
		w.note(Event{Kind: Failed})
	}
}

func (w *world) fire(h *timer) {
	switch h.kind {
	case messageDue:
		w.deliver(h.arg)
	case clientDue:
		w.clientTurn(int(h.arg))
	case healDue:
		w.endCut(h.arg)
	case ambushDue:
		w.tickAmbush()
	case diskRoomDue:
		if n := w.nodes[h.arg]; !w.healing {
			w.freeDisk(n)
		}
	case tickDue, flushDue, restartDue, resumeDue, snapshotDue, crashDue:
		if n := w.nodes[h.node]; n.life == h.life {
			w.fireAt(n, h)
		}
	default:
		w.injectFault(h.kind)
	}
}

func (w *world) fireAt(n *node, h *timer) {
	if h.kind == restartDue {
		if !n.up && !n.gone && !w.healing {
			w.start(n)
		}
		return
	}
	if !n.up {
		return
	}
	switch h.kind {
	case tickDue:
		w.after(microticks, *h)
		if !n.paused {
			if !w.tickAtRest(n) {
				w.tick(n)
			}
			w.perform(n)
			w.proposeQueued(n)
		}
	case flushDue:
		w.flushDone(n)
	case resumeDue:
		w.resume(n)
	case snapshotDue:
		w.snapshotDone(n)
	case crashDue:
		w.aimedCrash(n, h.arg)
	}
}

func (w *world) tick(n *node) {
	quiet := n.r.QuietTicks()
	n.r.Tick()
	if quiet > 0 && !isEmpty(n.r.Take()) {
		w.fail("quiet", fmt.Sprintf("replica %d acts in a tick that it called quiet", n.id))
	}
}

// newest returns the newest configuration that any disk or process knows to be
// committed.
func (w *world) newest() *vsr.Membership { return &w.configs[len(w.configs)-1] }

// learn remembers a configuration that a replica has adopted.
func (w *world) learn(m *vsr.Membership) {
	for i := len(w.configs) - 1; i >= 0; i-- {
		c := &w.configs[i]
		if c.Epoch == m.Epoch && c.Op == m.Op {
			if c.Sum != m.Sum && m.Op != 0 {
				w.fail("agreement", "one op has two configurations")
			}
			return
		}
		if c.Epoch < m.Epoch || c.Epoch == m.Epoch && c.Op < m.Op {
			w.configs = append(w.configs, vsr.Membership{})
			copy(w.configs[i+2:], w.configs[i+1:])
			w.configs[i+1] = *m
			w.dropFinishedChanges()
			return
		}
	}
}
