package etcdraft

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// lane sends messages to one replica, in order.
type lane struct {
	e    *replica
	to   engine.NodeID
	id   uint64
	wake chan struct{}

	mu    sync.Mutex
	queue []*pb.Message
	bytes int
	heard time.Time // when the other replica was last heard from
}

// put queues a message. It drops the message if the queue is full, since raft repeats it.
func (l *lane) put(m *pb.Message, heard time.Time) {
	size := messageOverhead
	for _, x := range m.GetEntries() {
		size += len(x.GetData())
	}
	l.mu.Lock()
	if l.heard = heard; l.bytes+size <= laneBytesMax {
		l.queue = append(l.queue, m)
		l.bytes += size
	}
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *lane) take() (queue []*pb.Message, heard time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue, l.queue, l.bytes = l.queue, nil, 0
	return queue, l.heard
}

// run sends messages until the engine stops.
func (l *lane) run() {
	var conn *laneConn
	defer func() { conn.close() }()
	for {
		select {
		case <-l.wake:
		case <-l.e.Stopping():
			return
		}
		queue, heard := l.take()
		if conn != nil && time.Since(heard) > patience && time.Since(conn.since) > patience {
			conn.close() // the connection may be dead
			conn = nil
		}
		var err error
		if conn == nil {
			began := time.Now()
			conn, err = l.e.dial(l.to, engine.PlaneRaft)
			if time.Since(began) > l.e.set.heartbeat {
				queue = nil // these messages are outdated
				l.take()
			}
		}
		if err == nil {
			err = conn.send(queue)
		}
		if err != nil {
			conn.close()
			conn = nil
			l.e.runInLoop(func() { l.e.loop.node.ReportUnreachable(l.id) })
			l.e.pause(l.e.set.heartbeat)
			l.take() // drop outdated messages; raft repeats those that still matter
		}
	}
}

// appendBytes limits the entries in one message, unless it has only one. A follower answers only whole
// messages, so even a slow link must carry one within patience, or the lane drops it each time.
const appendBytes = 64 << 10

// laneConn is a connection with a timeout for each write.
type laneConn struct {
	net.Conn
	stop  func() bool // from context.AfterFunc, which closes the connection when the engine stops
	since time.Time
	buf   []byte
}

func (e *replica) dial(to engine.NodeID, plane engine.Plane) (*laneConn, error) {
	ctx, cancel := context.WithTimeout(e.net.ctx, patience)
	defer cancel()
	c, err := e.conf.Streams.Dial(ctx, to, plane, e.conf.Group)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(e.net.ctx, func() { _ = c.Close() })
	return &laneConn{Conn: c, stop: stop, since: time.Now()}, nil
}

// close does nothing on a nil connection.
func (c *laneConn) close() {
	if c != nil {
		c.stop()
		_ = c.Close()
	}
}

// Write implements io.Writer.
func (c *laneConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(patience)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *laneConn) send(queue []*pb.Message) (err error) {
	for i, m := range queue {
		if c.buf, err = appendMessage(c.buf, m); err != nil {
			return err
		}
		if i < len(queue)-1 && len(c.buf) < 64<<10 {
			continue
		}
		if _, err := c.Write(c.buf); err != nil {
			return err
		}
		if c.buf = c.buf[:0]; cap(c.buf) > messageBytes {
			c.buf = nil // release the memory after a large entry
		}
	}
	return nil
}

// pause waits for d, or until the engine stops.
func (e *replica) pause(d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-e.Stopping():
	}
}

// sendSnapshot sends the newest snapshot to a follower that needs deleted entries. It sends
// raft's message, the length of the file (8 bytes) and the file. The follower answers with one
// byte when it has stored the snapshot.
func (e *replica) sendSnapshot(to engine.NodeID, m *pb.Message) {
	status := raft.SnapshotFinish
	if err := e.trySnapshot(to, m); err != nil {
		e.log.Info("a snapshot was not sent", "to", to, "err", err)
		status = raft.SnapshotFailure
	}
	e.runInLoop(func() { e.loop.node.ReportSnapshot(m.GetTo(), status) })
}

func (e *replica) trySnapshot(to engine.NodeID, m *pb.Message) error {
	_, r, err := e.snaps.open()
	if err != nil {
		return err
	}
	defer r.Close()
	c, err := e.dial(to, engine.PlaneBulk)
	if err != nil {
		return err
	}
	defer c.close()
	if _, err := io.Copy(io.Discard, r); err != nil { // or a damaged snapshot would be sent for ever
		return err
	}
	b, err := appendMessage(nil, m)
	if err != nil {
		return err
	}
	if _, err := c.Write(binary.LittleEndian.AppendUint64(b, uint64(r.size))); err != nil {
		return err
	}
	if _, err := io.Copy(c, io.NewSectionReader(r.f, 0, r.size)); err != nil {
		return err
	}
	if err := c.SetReadDeadline(time.Now().Add(storeTime)); err != nil {
		return err
	}
	_, err = io.ReadFull(c, b[:1])
	return err
}

// receiveSnapshot stores another replica's snapshot and passes its message to raft. raft
// decides whether to install the snapshot (see the method "store" in writer.go).
func (e *replica) receiveSnapshot(from engine.NodeID, c net.Conn) error {
	r := bufio.NewReader(&slowReader{c})
	var buf []byte
	m, _, err := e.readMessage(r, &buf, from)
	if err != nil {
		return err
	}
	var length [8]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return err
	}
	size := int64(binary.LittleEndian.Uint64(length[:]))
	if m.GetType() != pb.MsgSnap || size < 0 {
		return fmt.Errorf("expected a snapshot, received a message of type %s and %d bytes", m.GetType(), size)
	}
	s, err := e.snaps.receive(io.LimitReader(r, size))
	if err != nil {
		return err
	}
	m.Snapshot = s.message()
	if _, in := s.Membership.Find(e.conf.Self); !in {
		// The snapshot was taken before this replica joined the group. raft refuses a
		// snapshot whose membership lacks this replica. So add this replica as a learner,
		// which has no vote. Later the log adds it with its real role.
		state := m.Snapshot.Metadata.ConfState
		state.Learners = append(state.Learners, e.id)
	}
	if err := e.callLoop(func() {
		e.loop.arrived = s
		e.step(m)
		e.handleReady()
		if e.loop.arrived != nil { // raft did not install the snapshot
			e.loop.arrived = nil
			_ = e.snaps.fs.Remove(s.path) // if this fails, the next start removes the file
		}
	}); err != nil {
		return err
	}
	_, err = c.Write([]byte{1})
	return err
}

// slowReader is a connection with a timeout for each read.
type slowReader struct{ net.Conn }

func (r *slowReader) Read(b []byte) (int, error) {
	if err := r.SetReadDeadline(time.Now().Add(patience)); err != nil {
		return 0, err
	}
	return r.Conn.Read(b)
}
