package vsrsim

import (
	"encoding/binary"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// client has a session with a window of pending commands. It sends them to the node
// that it believes to be the primary. Unacknowledged commands are sent again, if need
// be to another node.
type client struct {
	target int
	next   uint32 // number of the next new command
	acked  uint32 // all commands with lower numbers are acknowledged
	window uint64 // bit i is set if command acked+i is acknowledged
	idle   int    // consecutive actions without an acknowledgement
}

// pendingRead is a linearizable read in progress.
type pendingRead struct {
	token   uint64
	floor   vsr.Op // the oldest state that the read may return
	op      vsr.Op // the read index
	decided bool
	local   bool // the node was asked as a backup
}

// retryTurns is the number of consecutive actions without an acknowledgement after which a client
// tries another node.
const retryTurns = 8

// slowClient is the time between two actions above which a client gets help in finding the primary.
// Otherwise it could search for the whole time within which the group must make progress (live.go).
const slowClient = 10 * microticks

// findPrimary directs a client to a node that serves, if there is one.
func (w *world) findPrimary(c *client) {
	for i, n := range w.nodes {
		if w.reachable(n) && n.where.Serving {
			c.target = i
		}
	}
}

// clientTurn lets a client act: it sends a new command, a read, or a command that got
// no answer.
func (w *world) clientTurn(i int) {
	c := &w.clients[i]
	w.after(w.o.Think/2+w.dWork.below(w.o.Think+1), timer{kind: clientDue, arg: uint32(i)})
	if w.clientsStopped {
		return
	}
	c.idle++
	if c.idle > retryTurns || !w.reachable(w.nodes[c.target]) {
		c.idle = 0
		c.target = w.dWork.pick(len(w.nodes))
	}
	if w.healing && w.o.Think > slowClient {
		w.findPrimary(c)
	}
	n := w.nodes[c.target]
	if !w.reachable(n) {
		return
	}
	if w.dWork.chance(w.o.Reads) {
		w.startRead(n)
		w.startBackupRead(w.nodes[w.dBackup.pick(len(w.nodes))])
		return
	}
	if x, ok := w.nextCommand(i, c); ok && len(n.queue) < 256 {
		w.check.issue(x)
		n.queue = append(n.queue, x)
		w.proposeQueued(n)
	}
}

func (w *world) reachable(n *node) bool {
	return n.up && !n.paused && (!w.healing || w.core[n.index])
}

// nextCommand returns the command that a client sends next. It is a new command if the window has
// room and client.idle is at most retryTurns/2. Otherwise it is a random command of the window,
// which is sent again. The result is false if the window has no commands, or if the chosen command
// is already acknowledged.
func (w *world) nextCommand(i int, c *client) (command, bool) {
	if c.next < c.acked+uint32(w.o.Window) && c.idle <= retryTurns/2 {
		c.next++
		return newCommand(i, c.next-1), true
	}
	if c.next == c.acked {
		return 0, false
	}
	k := uint32(w.dWork.pick(int(c.next - c.acked)))
	return newCommand(i, c.acked+k), c.window&(1<<k) == 0
}

func (c *client) acknowledged(seq uint32, at int) {
	c.target, c.idle = at, 0
	if seq < c.acked {
		return
	}
	c.window |= 1 << (seq - c.acked)
	for c.window&1 != 0 {
		c.window >>= 1
		c.acked++
	}
}

// proposeQueued forms batches as package vsrengine does: while the pipeline has room, it
// proposes the queued commands, as many in one batch as possible (D13).
func (w *world) proposeQueued(n *node) {
	for len(n.queue) > 0 && n.up && !n.paused {
		count := min(len(n.queue), w.o.BatchMax)
		body := make([]byte, 0, count*commandBytes)
		for _, x := range n.queue[:count] {
			body = binary.LittleEndian.AppendUint64(body, uint64(x))
		}
		sum := vsr.BodySum(body)
		op, err := n.r.Propose(vsr.Batch{Kind: vsr.KindUser, Count: uint32(count), Body: body, BodyChecksum: sum, Time: int64(w.now)})
		switch err {
		case nil:
			n.queue = n.queue[:copy(n.queue, n.queue[count:])]
			n.proposals = append(n.proposals, proposal{op, sum})
			w.counts.Proposed++
			w.perform(n)
		case vsr.ErrBusy:
			return
		default: // nothing was proposed: the clients try another node
			for _, x := range n.queue {
				w.clients[x.client()].target = w.redirect(n)
			}
			n.queue = n.queue[:0]
			return
		}
	}
}

// redirect returns the node to which a client is sent if node n cannot serve the client.
func (w *world) redirect(n *node) int {
	if p := w.node(n.r.Status().Primary); p != nil && p != n && w.dWork.pick(3) > 0 {
		return p.index
	}
	return w.dWork.pick(len(w.nodes))
}

// acknowledge answers the clients whose commands were proposed on this node.
func (w *world) acknowledge(n *node, e *vsr.Entry) {
	k := 0
	for k < len(n.proposals) && n.proposals[k].op < e.Op {
		k++ // no answer, for example because a snapshot replaced the entry: the client will retry
	}
	n.proposals = n.proposals[k:]
	if len(n.proposals) == 0 || n.proposals[0].op != e.Op {
		return
	}
	ours := n.proposals[0].sum == e.BodyChecksum
	n.proposals = n.proposals[1:]
	if !ours {
		return
	}
	view := n.r.Where().View
	commands(e.Body, func(x command) {
		w.check.ack(view, e.Op, x)
		w.clients[x.client()].acknowledged(x.seq(), n.index)
		w.counts.Acked++
	})
	w.note(Event{Kind: Acked, Replica: n.id, View: view, Op: e.Op})
}

func (w *world) startRead(n *node) {
	w.reads++
	w.counts.ReadsAsked++
	n.pendingReads = append(n.pendingReads, pendingRead{token: w.reads, floor: w.check.floor()})
	if n.r.ReadIndex(w.reads) != nil {
		n.pendingReads = n.pendingReads[:len(n.pendingReads)-1]
		w.counts.ReadsRefused++
		return
	}
	w.perform(n)
}

// startBackupRead asks any node for a read from its own state. One in four is asked as below feature level 10.
func (w *world) startBackupRead(n *node) {
	if !w.reachable(n) {
		return
	}
	w.reads++
	w.counts.BackupReadsAsked++
	if n.r.ReadIndexAtBackup(w.reads, w.reads%4 != 0) != nil {
		w.counts.BackupReadsRefused++
		return
	}
	n.pendingReads = append(n.pendingReads, pendingRead{token: w.reads, floor: w.check.floor(), local: true})
	w.perform(n)
}

func (w *world) readsDecided(n *node, reads []vsr.Read) {
	if len(reads) == 0 {
		return
	}
	for _, d := range reads {
		for i := range n.pendingReads {
			if n.pendingReads[i].token != d.Token {
				continue
			}
			if d.Err != nil {
				if n.pendingReads[i].local {
					w.counts.BackupReadsRefused++
				} else {
					w.counts.ReadsRefused++
				}
				n.pendingReads = append(n.pendingReads[:i], n.pendingReads[i+1:]...)
			} else {
				n.pendingReads[i].op, n.pendingReads[i].decided = d.Op, true
			}
			break
		}
	}
	w.answerReads(n)
}

// answerReads answers the reads whose index the state machine has reached.
func (w *world) answerReads(n *node) {
	if len(n.pendingReads) == 0 {
		return
	}
	kept := n.pendingReads[:0]
	for _, r := range n.pendingReads {
		if !r.decided || n.machine.op < r.op {
			kept = append(kept, r)
			continue
		}
		if r.local {
			w.counts.BackupAnswered++
		} else {
			w.counts.Answered++
		}
		w.note(Event{Kind: Answered, Replica: n.id, Op: n.machine.op})
		w.check.read(n.id, r.floor, n.machine.op)
	}
	n.pendingReads = kept
}
