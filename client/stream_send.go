package client

import (
	"errors"
	"io"
	"math"
	"runtime"
)

// directBytes is the size limit for requests that a caller's goroutine sends itself. sendLoop sends
// longer requests. The socket's buffer has room for directBytes, so the caller does not wait for the
// node.
const directBytes = 32 << 10

// sendNow sends the queued requests in the caller's goroutine, which is faster than waking
// sendLoop. It returns false if it has not sent them: because another goroutine is sending, because
// the queued requests exceed directBytes by now, or because the connection failed.
func (s *stream) sendNow() bool {
	if !s.sending.TryLock() {
		return false
	}
	defer s.sending.Unlock()
	return s.sendPending(directBytes) == nil
}

func (s *stream) sendLoop() {
	for {
		select {
		case <-s.wake:
		case <-s.dead:
			return
		}
		// Answers wake many callers at once, and each soon sends its next request. If these
		// callers run first, one message can carry all their requests.
		runtime.Gosched()
		s.sending.Lock()
		err := s.sendPending(math.MaxInt)
		s.sending.Unlock()
		if err != nil {
			return
		}
	}
}

var errTooMuch = errors.New("too much is queued")

// sendPending sends all queued requests, or returns errTooMuch if their data exceeds bytesMax.
// After any other error the stream ends. The caller holds the mutex "sending".
func (s *stream) sendPending(bytesMax int) error {
	s.mu.Lock()
	if len(s.arena) > bytesMax {
		s.mu.Unlock()
		return errTooMuch
	}
	batch, arena, ping := s.takeLocked()
	s.mu.Unlock()
	if len(batch) == 0 && !ping {
		return nil
	}
	if err := s.send(batch); err != nil {
		if !errors.Is(err, io.EOF) { // after io.EOF, RecvMsg returns the real reason
			s.end(lost(err))
		}
		return err
	}
	s.recycle(batch, arena)
	return nil
}

// send splits a batch into messages that every node accepts. An empty batch is a ping.
func (s *stream) send(batch []request) error {
	for {
		n := countFitting(batch)
		if err := s.t.SendMsg(encode(batch[:n])); err != nil {
			return err
		}
		if batch = batch[n:]; len(batch) == 0 {
			return nil
		}
	}
}

const (
	// Messages are split at messageBytes. Every node accepts this much: a node's limit for
	// a message is its limit for a command plus 1 MiB.
	messageBytes = 1 << 20
	// callBytes is an upper bound for a call's overhead, without its data and group name.
	callBytes = 128
)

// countFitting returns how many calls fit into one message. The first call always counts,
// even if it is too long.
func countFitting(batch []request) int {
	size := 0
	for i := range batch {
		if size += len(batch[i].data) + len(batch[i].group) + callBytes; size > messageBytes && i > 0 {
			return i
		}
	}
	return len(batch)
}

// takeLocked takes all queued requests that were not cancelled.
func (s *stream) takeLocked() (batch []request, arena []byte, ping bool) {
	batch, ping, arena = s.pending, s.ping, s.arena
	s.pending, s.ping, s.arena = s.spare[:0], false, s.spareArena[:0]
	s.spare, s.spareArena = nil, nil
	kept := batch[:0]
	for i := range batch {
		if sl := s.slotLocked(batch[i].id); sl != nil {
			sl.sent = true
			kept = append(kept, batch[i])
		}
	}
	return kept, arena, ping
}

// arenaKept limits the memory that an idle stream keeps for its next batch.
const arenaKept = 1 << 20

// recycle keeps the memory of a sent batch for the next one.
func (s *stream) recycle(batch []request, arena []byte) {
	clear(batch)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spare = batch[:0]
	if cap(arena) <= arenaKept {
		s.spareArena = arena
	}
}
