package runner

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const (
	// transferPause is the least time between two transfers to one member. Meanwhile it can install the first.
	transferPause = time.Second
	// transferPatience is how long either end waits for the other, whose disk may be slow.
	transferPatience = time.Minute
)

// transfers sends and receives snapshots, each on a connection of its own. The sender's first frame is the offer: the snapshot's index,
// term, host term and size as varints, and then the message. The receiver accepts with one byte, or closes the connection.
// Frames with the payload follow. The receiver closes the connection when it has stored them.
type transfers struct {
	r *replica
	// refused is the index of the last offer, if the disk had no room for it.
	refused   atomic.Uint64
	receiving atomic.Bool

	mu      sync.Mutex
	sending map[protocol.ID]uint64 // the index of the snapshot
}

// oldest returns the lowest index of a snapshot that is being sent, or 0. Its receiver will need the entries after it.
func (t *transfers) oldest() (index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, i := range t.sending {
		if index == 0 || i < index {
			index = i
		}
	}
	return index
}

// send never blocks.
func (t *transfers) send(p node.Packet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, isBusy := t.sending[p.To]; isBusy {
		return
	}
	t.sending[p.To] = p.Snapshot.Index
	t.r.running.Go(func() {
		if err := t.offer(p); err != nil && !t.r.HasStopped() {
			t.r.conf.Logger.Debug("a snapshot was not sent", "to", t.r.nodeOf(p.To), "err", err)
		}
		t.r.pause(transferPause)
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.sending, p.To)
	})
}

var errWithheld = errors.New("this replica's state is known to be wrong")

func (t *transfers) offer(p node.Packet) error {
	r, s := t.r, p.Snapshot
	if isTrue(r.conf.Withhold) {
		return errWithheld
	}
	payload, size, err := r.store.OpenSnapshot(s.Index)
	if err != nil {
		return err
	}
	defer payload.Close()
	var offer []byte
	for _, x := range []uint64{s.Index, s.Term, uint64(s.HostTerm), uint64(size)} {
		offer = binary.AppendUvarint(offer, x)
	}
	return r.dial(p.To, engine.PlaneBulk, func(c net.Conn) error {
		if err := writeFrame(c, append(offer, p.Data...)); err != nil {
			return err
		}
		chunk := make([]byte, chunkBytes)
		if _, err := io.ReadFull(waitingReader{c}, chunk[:1]); err != nil {
			return err
		}
		for left := size; left > 0; left -= int64(len(chunk)) {
			chunk = chunk[:min(left, chunkBytes)]
			if isTrue(r.conf.Withhold) {
				return errWithheld
			}
			if _, err := io.ReadFull(payload, chunk); err != nil {
				return err
			}
			if err := writeFrame(c, chunk); err != nil {
				return err
			}
		}
		_, err := io.Copy(io.Discard, waitingReader{c})
		return err
	})
}

func (t *transfers) receive(from protocol.ID, c net.Conn) error {
	r := t.r
	in := bufio.NewReaderSize(waitingReader{c}, chunkBytes)
	data, err := readFrame(in, r.messageBytesMax()+4*binary.MaxVarintLen64)
	if err != nil {
		return err
	}
	offer := codec.Reader{Rest: data}
	s := node.Snapshot{Snapshot: protocol.Snapshot{Index: offer.Uint(), Term: offer.Uint()}, HostTerm: engine.Term(offer.Uint()), IsReceived: true}
	size := int64(offer.Uint())
	m, err := node.Decode(r.codec, from, offer.Rest)
	switch {
	case err != nil:
		return err
	case s.Index <= uint64(r.Status().Commit):
		r.deliver(arrival{m, &s})
		return nil
	case r.isSuspended.Load(): // the loop would drop it, and the file would stay
		return errors.New("this replica's disk hangs or is full")
	case !t.receiving.CompareAndSwap(false, true):
		return errors.New("this replica is receiving another snapshot")
	}
	defer t.receiving.Store(false)
	if fits := r.conf.SnapshotFits; fits != nil && !fits(r.conf.Self, size) {
		t.refused.Store(s.Index)
		return errors.New(engine.WarningNoRoomForSnapshot)
	}
	t.refused.Store(0)
	if _, err := c.Write([]byte{1}); err != nil {
		return err
	}
	if err := r.store.SaveSnapshot(r.Context(), s, func(w io.Writer) error { return copyFrames(w, in, size) }); err != nil {
		return err
	}
	r.deliver(arrival{m, &s})
	return nil
}

func copyFrames(w io.Writer, r io.Reader, size int64) error {
	for size > 0 {
		chunk, err := readFrame(r, int(min(size, chunkBytes)))
		if err != nil {
			return err
		}
		if _, err := w.Write(chunk); err != nil {
			return err
		}
		size -= int64(len(chunk))
	}
	return nil
}

// waitingReader has a timeout for each read.
type waitingReader struct{ c net.Conn }

func (r waitingReader) Read(b []byte) (int, error) {
	if err := r.c.SetReadDeadline(time.Now().Add(transferPatience)); err != nil {
		return 0, err
	}
	return r.c.Read(b)
}
