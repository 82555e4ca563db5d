package dev

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// Faults are all current faults of a node. A new value replaces all previous faults.
type Faults struct {
	Links []LinkFault
	Disk  DiskFault
	// Clock is added to the time that the node's clock shows.
	Clock time.Duration
	// Forgotten drops all data on the connections that were open when it became true.
	Forgotten bool
}

// LinkFault is the fault of a node's connection to another node.
type LinkFault struct {
	// Node is the other node's id, and Gossip is its gossip address.
	Node, Gossip string
	// CutTo drops everything that this node sends to the other node. CutFrom drops everything
	// that this node receives from the other node.
	CutTo, CutFrom bool
	// Data from the other node is delayed by Delay plus a random time up to Jitter. Loss is
	// the share of the data, from 0 to 1, that is lost and must be sent again.
	Delay, Jitter time.Duration
	Loss          float64
	// Rate limits the bytes a second that each connection brings from the other node; 0 is no limit.
	Rate int
	// CutGossip drops the gossip with the other node, in both directions.
	CutGossip bool
	// GossipDelay is how long gossip takes to the other node.
	GossipDelay time.Duration
	// PacketBytesMax makes longer packets to the other node vanish; 0 is no limit.
	PacketBytesMax int
}

// DiskFault is the fault of a node's disk. Slow is added to the duration of each sync. Full
// means that nothing new can be written. IOPS limits the syncs a second.
type DiskFault struct {
	Slow time.Duration
	Full bool
	IOPS int
}

// order is a message with new faults from the parent to the child. It comes through the child's
// standard input, a bidirectional connection on which the child confirms each order. The
// connection closes when the parent exits.
type order struct {
	Seq    uint64
	Faults Faults
}

// line is the parent's end of the connection to a child's standard input.
type line struct {
	conn    net.Conn
	ended   <-chan struct{} // closed when the child has exited
	answers chan uint64     // the Seq of each confirmed order

	mu  sync.Mutex // held while an order is sent and confirmed
	seq uint64
}

// answerWithin is the timeout for a running child's answer.
const answerWithin = 5 * time.Second

func newLine(conn net.Conn, ended <-chan struct{}) *line {
	l := &line{conn: conn, ended: ended, answers: make(chan uint64)}
	go l.listen()
	return l
}

func (l *line) listen() {
	dec := json.NewDecoder(l.conn)
	for {
		var seq uint64
		if dec.Decode(&seq) != nil {
			return // the child has exited, or is about to
		}
		select {
		case l.answers <- seq:
		case <-l.ended:
			return
		}
	}
}

var errEnded = errors.New("the process has exited")

// tell sends new faults to the child. If "answers" is true, tell waits for the child's confirmation.
// It must be false for a paused child, which cannot confirm.
func (l *line) tell(f Faults, answers bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seq++
	_ = l.conn.SetWriteDeadline(time.Now().Add(answerWithin))
	if err := json.NewEncoder(l.conn).Encode(order{l.seq, f}); err != nil {
		return err
	}
	late := time.NewTimer(answerWithin)
	defer late.Stop()
	for answers {
		select {
		case seq := <-l.answers:
			if seq == l.seq {
				return nil
			} // any other number confirms an earlier order: wait for the next answer
		case <-l.ended:
			return errEnded
		case <-late.C:
			return fmt.Errorf("no answer within %v", answerWithin)
		}
	}
	return nil
}

// AcceptFaults is for a process that its parent has started with Spec.Faults. It passes the
// initial faults to the function "inject" and returns. From then on it passes all new faults to
// this function, one call at a time. When the parent exits, AcceptFaults calls the function
// "gone", as WatchParent does.
func AcceptFaults(inject func(Faults), gone func()) error {
	return serveParent(os.Stdin, inject, gone)
}

func serveParent(parent io.ReadWriter, inject func(Faults), gone func()) error {
	dec, enc := json.NewDecoder(parent), json.NewEncoder(parent)
	next := func() error {
		var o order
		if err := dec.Decode(&o); err != nil {
			return err
		}
		inject(o.Faults)
		return enc.Encode(o.Seq)
	}
	if err := next(); err != nil {
		return fmt.Errorf("read the first faults from the parent process: %w", err)
	}
	go func() {
		for next() == nil {
		}
		gone()
	}()
	return nil
}
