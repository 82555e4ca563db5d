package etcdraft

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// writes is the writer's queue.
type writes struct {
	mu      sync.Mutex
	queue   []write
	compact uint64 // the log may be compacted up to this index; 0 if it may not be compacted
	wake    chan struct{}
	since   atomic.Pointer[time.Time] // start of the current write; nil if there is none
}

// write is a message from raft to its storage. It has entries, a hard state, or a snapshot that
// replaces the log, and the responses to send once all that is durable.
type write struct {
	*pb.Message
	arrived *snapshot
	// change is answered once the commit index is durable. raft uses a membership only from its commit on.
	// A leader that forgot the commit would wait for a removed voter, which has been stopped by then.
	change *pendingChange
}

// store queues a message from raft for the writer.
func (e *replica) store(m *pb.Message) {
	w := write{Message: m}
	if m.GetSnapshot() != nil {
		w.arrived, e.loop.arrived = e.loop.arrived, nil
	}
	e.queueWrite(w)
}

func (e *replica) queueWrite(w write) {
	e.writes.mu.Lock()
	e.writes.queue = append(e.writes.queue, w)
	e.writes.mu.Unlock()
	e.writes.signal()
}

func (w *writes) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// write runs in its own goroutine and writes the queue to the disk. A failed write stops the
// replica. It is not retried, because after a failed fsync the content of the disk is unknown.
func (e *replica) write() {
	w := &e.writes
	for {
		select {
		case <-w.wake:
		case <-e.Stopping():
			return
		}
		w.mu.Lock()
		queue, shorten := w.queue, w.compact
		w.queue, w.compact = nil, 0
		w.mu.Unlock()
		now := time.Now()
		w.since.Store(&now)
		err := e.writeAll(queue)
		if err == nil && shorten > 0 {
			err = e.disk.compact(shorten)
		}
		w.since.Store(nil)
		if err != nil {
			e.Stop(fmt.Errorf("storage failed: %w", err))
			return
		}
	}
}

// writeAll makes all writes durable with one fsync, then releases their responses.
func (e *replica) writeAll(queue []write) error {
	var entries []*pb.Entry
	var answers []*pb.Message
	var changes []*pendingChange
	hard := e.disk.hard
	for _, w := range queue {
		if w.change != nil {
			changes = append(changes, w.change)
		}
		if w.arrived != nil {
			if err := e.snaps.adopt(w.arrived); err != nil {
				return err
			}
			if err := e.disk.restart(w.arrived.place()); err != nil {
				return err
			}
			entries = nil // the snapshot replaces all earlier entries
		}
		entries = append(entries, w.GetEntries()...)
		if w.Message.Term != nil {
			hard = hardState(w.GetTerm(), w.GetVote(), w.GetCommit())
		}
		answers = append(answers, w.GetResponses()...)
	}
	if raft.MustSync(hard, e.disk.hard, len(entries)) || len(changes) > 0 {
		if err := e.disk.store(entries, hard); err != nil {
			return err
		}
	} else {
		e.disk.hard = hard // only the commit index changed; the next write includes it
	}
	for _, c := range changes {
		c.result <- c.err
	}
	e.in.mu.Lock()
	e.in.messages = append(e.in.messages, answers...)
	e.in.mu.Unlock()
	e.wake()
	return nil
}

// checkDisk makes this replica silent while a write hangs. Otherwise a leader with a hung disk
// would send heartbeats and stay leader, but commit nothing.
func (e *replica) checkDisk() {
	var stalled time.Duration
	if since := e.writes.since.Load(); since != nil {
		if d := time.Since(*since); d >= e.set.stallAfter {
			stalled = d
		}
	}
	switch {
	case stalled > 0 && e.loop.stalled == 0:
		e.log.Warn("storage hangs; this replica is silent until it works again", "for", stalled)
	case stalled == 0 && e.loop.stalled > 0:
		e.log.Info("storage works again")
	}
	e.loop.stalled = stalled
	e.updateLeadership()
}
