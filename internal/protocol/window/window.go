// Package window assigns sequence numbers to the commands of a session, starting at 1. To
// make retries safe, the group stores the results of these commands. With each command,
// the client acknowledges older results, so that the group can drop them. The package
// limits how many commands are in flight, and so how many results the group has to store.
package window

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
)

// Window is safe for concurrent use.
//
// Invariants, under mu: "next" is the next number to assign. "low" is the lowest number for
// which Leave has not been called. next-low is at most the window size. "done" says which of the
// numbers between "low" and "next" are finished; its index is the number modulo the window size.
type Window struct {
	ended chan struct{} // closed by End
	room  chan struct{}

	mu        sync.Mutex
	low, next uint64
	done      []bool
	endErr    error         // set by End
	moved     chan struct{} // closed by the next Leave; nil while nobody is in Await
}

// New makes a window for at most "size" commands in flight.
func New(size int) *Window {
	return &Window{ended: make(chan struct{}), room: make(chan struct{}, 1), low: 1, next: 1, done: make([]bool, size)}
}

// HasRoom reports whether Enter would return a number without waiting.
func (w *Window) HasRoom() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.endErr == nil && w.next-w.low < uint64(len(w.done))
}

// ErrClosed is returned by Enter if the caller closes the given channel while Enter waits.
var ErrClosed = errors.New("closed while waiting for room in a session's window")

// Enter returns the next number as seq. All commands with numbers below ackedBelow are
// finished. While the window is full, Enter waits until there is room. It fails if ctx
// ends, End is called, or the caller closes the given channel. A caller whose turn comes just before its deadline
// leaves the room to the next one.
func (w *Window) Enter(ctx context.Context, closed <-chan struct{}) (seq, ackedBelow uint64, err error) {
	if seq, ackedBelow, err = w.take(); seq != 0 || err != nil {
		return seq, ackedBelow, err
	}
	deadline, hasDeadline := ctx.Deadline()
	for room, reserve := w.room, pacing.Reserve(time.Until(deadline)); ; {
		select {
		case <-room:
			if hasDeadline && time.Until(deadline) < reserve {
				room = nil
				notify.Poke(w.room)
			} else if seq, ackedBelow, err = w.take(); seq != 0 || err != nil {
				return seq, ackedBelow, err
			}
		case <-w.ended:
			return w.take()
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		case <-closed:
			return 0, 0, ErrClosed
		}
	}
}

// take is Enter without waiting. It returns 0 if the window is full.
func (w *Window) take() (seq, ackedBelow uint64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	size := uint64(len(w.done))
	if w.endErr != nil || w.next-w.low == size {
		return 0, 0, w.endErr
	}
	seq = w.next
	w.done[seq%size] = false
	w.next++
	if w.next-w.low < size {
		notify.Poke(w.room) // wake the next waiting caller, because there is still room
	}
	return seq, w.low, nil
}

// Leave marks a command as finished: the client will not request the command's result
// again.
func (w *Window) Leave(seq uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	size := uint64(len(w.done))
	w.done[seq%size] = true
	for w.low < w.next && w.done[w.low%size] {
		w.low++
	}
	if w.moved != nil {
		close(w.moved)
		w.moved = nil
	}
	notify.Poke(w.room)
}

// Await waits until all commands up to seq are finished, or End is called. It returns false if ctx ends
// first, or the caller closes the given channel.
func (w *Window) Await(ctx context.Context, closed <-chan struct{}, seq uint64) bool {
	for {
		w.mu.Lock()
		if w.low > seq || w.endErr != nil {
			w.mu.Unlock()
			return true
		}
		if w.moved == nil {
			w.moved = make(chan struct{})
		}
		moved := w.moved
		w.mu.Unlock()
		select {
		case <-moved:
		case <-w.ended:
		case <-ctx.Done():
			return false
		case <-closed:
			return false
		}
	}
}

// AckedBelow returns the number below which all commands are finished now. A retry sends it,
// because the group's window may be smaller than this one.
func (w *Window) AckedBelow() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.low
}

// End makes every later Enter fail with err. Only the first End has an effect.
func (w *Window) End(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.endErr == nil {
		w.endErr = err
		close(w.ended)
	}
}
