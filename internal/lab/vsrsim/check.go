package vsrsim

import (
	"fmt"
	"math/bits"
	"slices"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// checker checks what is visible from outside the replicas. It does not depend on the
// simulated world, so a test can feed it a violation and expect a report. Only the
// first violation is kept.
//
// The checker's history is the longest sequence of entries that any replica applied. Every
// replica must apply the same entries in the same order, across all restarts.
type checker struct {
	violation *violation

	history  []vsr.Checksum // the entry of each op, at index op-1
	hashes   []uint64       // the state machine's hash after each op
	numbers  []uint64
	machine  machine
	issued   []uint32   // by client: the lowest command number not sent yet
	executed [][]uint64 // by client: a bit for each executed command

	ackedOp  vsr.Op    // the highest op acknowledged to a client
	readOp   vsr.Op    // the highest op whose state a read returned
	acks     []ackMark // by view, ascending: the highest op acknowledged up to that view
	begun    []viewStart
	replicas [nodesMax]replicaHistory
	limits   limits
	epoch    uint64 // the lowest epoch that the next entry may have
	lost     bool   // the group's data is lost, because too many memory-mode voters restarted without a log
}

type violation struct{ kind, what string }

// ackMark is the highest op acknowledged up to a view.
type ackMark struct {
	view vsr.View
	op   vsr.Op
}

// viewStart is the primary that began a view.
type viewStart struct {
	view vsr.View
	id   vsr.ID
}

// replicaHistory is what the checker remembers of one replica across restarts.
type replicaHistory struct {
	record *vsr.Record
	said   *vsr.Log // the log in the replica's last DoViewChange
	saidIn vsr.View
	life   uint32
	commit vsr.Op // highest commit since the replica's last restart
	wiped  bool   // it has started with an empty disk under its old ID, so it may halt
}

// limits are the largest permitted messages and queues.
type limits struct {
	entryBytes, headers, chunkBytes int
	queue                           int
}

func (c *checker) fail(kind, format string, args ...any) {
	if c.violation == nil {
		c.violation = &violation{kind, fmt.Sprintf(format, args...)}
	}
}

// issue records that a client sends a command, new or repeated.
func (c *checker) issue(x command) {
	for x.client() >= len(c.issued) {
		c.issued = append(c.issued, 0)
		c.executed = append(c.executed, nil)
	}
	c.issued[x.client()] = max(c.issued[x.client()], x.seq()+1)
}

// apply checks an entry that a replica applies. The parameter "before" is the last op
// that the replica has applied so far. apply returns true if this replica is the first
// to apply the entry.
func (c *checker) apply(id vsr.ID, before vsr.Op, e *vsr.Entry) bool {
	if e.Op != before+1 {
		c.fail("order", "replica %d applies op %d after %d", id, e.Op, before)
		return false
	}
	if vsr.BodySum(e.Body) != e.BodyChecksum {
		c.fail("content", "replica %d applies op %d with a body that does not match its header", id, e.Op)
	}
	if int(e.Op) <= len(c.history) {
		if c.history[e.Op-1] != e.Checksum {
			c.fail("agreement", "replica %d applies a different op %d (view %s) than others did; acknowledged up to %d", id, e.Op, e.View, c.ackedOp)
		}
		return false
	}
	if int(e.Op) != len(c.history)+1 {
		c.fail("order", "replica %d applies op %d; nobody applied %d", id, e.Op, len(c.history)+1)
		return false
	}
	if n := len(c.history); n > 0 && e.Parent != c.history[n-1] {
		c.fail("chain", "op %d does not name the op before it as its parent", e.Op)
	}
	if e.View.Epoch() < c.epoch {
		c.fail("epoch", "op %d was prepared in view %s, after the end of its epoch", e.Op, e.View)
	}
	if e.Kind == vsr.KindConfig {
		c.epoch = e.View.Epoch() + 1
	}
	c.machine.apply(e, c.execute)
	c.history = append(c.history, e.Checksum)
	c.hashes = append(c.hashes, c.machine.hash)
	c.numbers = append(c.numbers, c.machine.number)
	return true
}

// execute checks that a command was sent by its client and is executed only once.
func (c *checker) execute(x command) {
	if x.client() >= len(c.issued) || x.seq() >= c.issued[x.client()] {
		c.fail("invented", "command %d of client %d is executed and was never sent", x.seq(), x.client())
		return
	}
	done, word := &c.executed[x.client()], int(x.seq()/64)
	for word >= len(*done) {
		*done = append(*done, 0)
	}
	if (*done)[word]&(1<<(x.seq()%64)) != 0 {
		c.fail("twice", "command %d of client %d is executed again", x.seq(), x.client())
	}
	(*done)[word] |= 1 << (x.seq() % 64)
}

// state checks that a state machine's state matches the history.
func (c *checker) state(id vsr.ID, m *machine) {
	switch {
	case m.op == 0:
	case int(m.op) > len(c.history):
		c.fail("agreement", "replica %d has a state of op %d, which nobody applied", id, m.op)
	case c.hashes[m.op-1] != m.hash || c.numbers[m.op-1] != m.number:
		c.fail("state", "replica %d: the state after op %d differs from the history", id, m.op)
	}
}

// quorum checks that an op is held by a majority of the voters when it is first
// applied. The majority may be of any configuration that can commit the op. In disk
// mode the copies must be durable. holders has a bit for each replica, by ID.
func (c *checker) quorum(e *vsr.Entry, holders uint64, configs []vsr.Membership) {
	for i := range configs {
		m := &configs[i]
		if m.Epoch < e.View.Epoch() {
			continue
		}
		n, all := 0, 0
		for _, x := range m.Members {
			if x.Role == vsr.Voter {
				all++
				n += int(holders >> x.ID & 1)
			}
		}
		if n > all/2 {
			return
		}
	}
	c.fail("quorum", "op %d (view %s) is applied with %d copies in the group", e.Op, e.View, bits.OnesCount64(holders))
}

// ack records that a replica in view v has acknowledged a command of the given op to the
// client.
func (c *checker) ack(v vsr.View, op vsr.Op, x command) {
	word := int(x.seq() / 64)
	if x.client() >= len(c.executed) || word >= len(c.executed[x.client()]) || c.executed[x.client()][word]&(1<<(x.seq()%64)) == 0 {
		c.fail("false ack", "command %d of client %d is acknowledged at op %d and was not executed", x.seq(), x.client(), op)
	}
	c.ackedOp = max(c.ackedOp, op)
	n := len(c.acks)
	if n > 0 && c.acks[n-1].view == v {
		c.acks[n-1].op = max(c.acks[n-1].op, op)
		return
	}
	i, found := slices.BinarySearchFunc(c.acks, v, func(m ackMark, v vsr.View) int { return compareViews(m.view, v) })
	if !found {
		c.acks = slices.Insert(c.acks, i, ackMark{view: v})
		if i > 0 {
			c.acks[i].op = c.acks[i-1].op
		}
	}
	for ; i < len(c.acks); i++ {
		c.acks[i].op = max(c.acks[i].op, op)
	}
}

func compareViews(a, b vsr.View) int {
	switch {
	case a < b:
		return -1
	case a > b:
		return 1
	}
	return 0
}

// ackedBefore returns the highest op acknowledged in view v or an earlier view.
func (c *checker) ackedBefore(v vsr.View) vsr.Op {
	i, found := slices.BinarySearchFunc(c.acks, v, func(m ackMark, v vsr.View) int { return compareViews(m.view, v) })
	if !found {
		i--
	}
	if i < 0 {
		return 0
	}
	return c.acks[i].op
}

// floor returns an op. A linearizable read that begins now must return the state after this op
// or a later one.
func (c *checker) floor() vsr.Op { return max(c.ackedOp, c.readOp) }

// read checks that a read does not return a state older than the floor at the time when
// the read began.
func (c *checker) read(id vsr.ID, floor, op vsr.Op) {
	if op < floor {
		c.fail("stale read", "replica %d answers a read with the state after op %d; the read began when op %d was visible", id, op, floor)
	}
	c.readOp = max(c.readOp, op)
}
