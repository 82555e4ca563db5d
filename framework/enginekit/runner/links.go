package runner

import (
	"bufio"
	"errors"
	"io"
	"net"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// queueBytesMax is how much may wait for one connection before further messages are dropped.
const queueBytesMax = 16 << 20

// links carries messages, with one connection in each direction between two members. Each message is a frame.
type links struct {
	r  *replica
	to map[protocol.ID]*link // only for the loop
}

// link is the queue of messages to one member.
type link struct {
	wake chan struct{}

	mu    sync.Mutex
	queue [][]byte
	bytes int
}

func newLinks(r *replica) *links { return &links{r: r, to: map[protocol.ID]*link{}} }

// send never blocks.
func (ls *links) send(p node.Packet) {
	l := ls.to[p.To]
	if l == nil {
		l = &link{wake: make(chan struct{}, 1)}
		ls.to[p.To] = l
		ls.r.running.Go(func() { ls.run(p.To, l) })
	}
	l.mu.Lock()
	if l.bytes < queueBytesMax {
		l.queue = append(l.queue, p.Data)
		l.bytes += cap(p.Data)
	}
	l.mu.Unlock()
	notify.Poke(l.wake)
}

func (l *link) take() [][]byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.queue
	l.queue, l.bytes = nil, 0
	return queue
}

// run connects whenever there is something to send.
func (ls *links) run(to protocol.ID, l *link) {
	for {
		select {
		case <-l.wake:
		case <-ls.r.Stopping():
			return
		}
		err := ls.r.dial(to, engine.PlaneRaft, func(c net.Conn) error { return ls.write(l, c) })
		if err != nil {
			l.take() // the protocol repeats what still matters
			ls.r.pause(ls.r.tick)
		}
	}
}

// write returns nil if the other end closes the connection. Otherwise an idle connection would lose the first
// message after a restart of that member, which is often one of an election.
func (ls *links) write(l *link, c net.Conn) error {
	closed := make(chan struct{})
	ls.r.running.Go(func() {
		defer close(closed)
		_, _ = io.ReadFull(c, make([]byte, 1))
	})
	w := bufio.NewWriterSize(c, chunkBytes)
	for {
		for _, data := range l.take() {
			if err := writeFrame(w, data); err != nil {
				return err
			}
		}
		if err := w.Flush(); err != nil {
			return err
		}
		select {
		case <-l.wake:
		case <-closed:
			return nil
		}
	}
}

// receive passes the messages of a connection to the loop.
func (ls *links) receive(from protocol.ID, c net.Conn) error {
	r := ls.r
	in, hasWarned := bufio.NewReaderSize(c, chunkBytes), false
	for {
		data, err := readFrame(in, r.messageBytesMax())
		if err != nil {
			return err
		}
		m, err := node.Decode(r.codec, from, data)
		switch {
		case err == nil:
			r.deliver(arrival{Message: m})
		case !errors.Is(err, codec.ErrUnknown):
			return err
		case !hasWarned:
			hasWarned = true
			r.conf.Logger.Warn("messages of an unknown type are dropped: the sender runs another build of the protocol", "from", r.nodeOf(from))
		}
	}
}

// deliver waits for room in the loop's queue.
func (r *replica) deliver(a arrival) {
	select {
	case r.arrived <- a:
	case <-r.Stopping():
	}
}
