package bench

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// host is the simplest possible engine.Host: it puts commands into a map and wakes their
// callers. It starts no goroutine, except for the work UseOwnGoroutine and above.
type host struct {
	calls    *calls
	work     HostWork
	executor *executor // nil if the engine's goroutine executes the commands

	mu       sync.Mutex
	machine  map[uint64][]byte
	digest   uint64
	through  engine.Position
	installs int              // number of snapshots installed
	late     []engine.Outcome // outcomes that the engine reported before it announced their entries
	waiting  []waiter
}

// waiter is for a goroutine that waits until the host has applied a position. The host then
// closes the waiter's channel.
type waiter struct {
	at      engine.Position
	reached chan struct{}
}

// HostWork is what the host of an engine does with each command. The values from CopyCommands on add,
// step by step, what a group must do besides its engine's work. Each includes the one before it.
type HostWork int

const (
	DropCommands    HostWork = iota - 1
	KeepCommands             // the map points to the command's bytes, as in the limit program
	CopyCommands             // the map has a copy, because an fsm.Machine must not keep the bytes
	HashCommands             // each command is hashed, for the digests
	StampCommands            // each command gets a header with the leader's time
	UseOwnGoroutine          // the machine has a goroutine of its own, so that it cannot stop the engine
	ReturnReceipts           // the machine is an fsm.Machine, each caller gets a service.Receipt, and recent commands are kept for Tail
)

// stampBytes is the size of a group's header for a command without a session.
const stampBytes = 25

func newHost(c *calls, work HostWork) *host {
	h := &host{calls: c, work: work, machine: map[uint64][]byte{}}
	if work >= UseOwnGoroutine {
		h.executor = startExecutor(h)
	}
	return h
}

// stop must be called when the engine has stopped.
func (h *host) stop() {
	if h.executor != nil {
		h.executor.stop()
	}
}

// Announce implements engine.Host.
func (h *host) Announce(entries []engine.Entry, through engine.Position) {
	if h.executor != nil {
		h.executor.add(entries, through)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != DropCommands {
		for i := range entries {
			h.execute(entries[i].Data)
		}
	}
	h.reach(through)
}

func (h *host) execute(data []byte) {
	if h.work == KeepCommands {
		h.machine[limit.Key(data)] = data
		return
	}
	if h.work >= StampCommands {
		data = data[stampBytes:]
	}
	storeCopy(h.machine, data)
	if h.work >= HashCommands && h.executor == nil {
		h.digest += xxhash.Sum64(data)
	}
}

// storeCopy puts a copy of a command into a map. It reuses the memory of the key's previous value.
func storeCopy(state map[uint64][]byte, data []byte) {
	key := limit.Key(data)
	if old := state[key]; len(old) == len(data) {
		copy(old, data)
	} else {
		state[key] = append(old[:0], data...)
	}
}

// Install implements engine.Host.
func (h *host) Install(at engine.Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.installs++
	h.reach(at)
}

// reach records that the host has applied everything up to a position. The caller holds mu.
func (h *host) reach(at engine.Position) {
	h.through = max(h.through, at) // an executor may report entries after a snapshot has replaced them
	if len(h.late) > 0 {
		late := h.late
		h.late = late[:0]
		h.settle(late)
	}
	kept := h.waiting[:0]
	for _, w := range h.waiting {
		if w.at > h.through {
			kept = append(kept, w)
		} else {
			close(w.reached)
		}
	}
	h.waiting = kept
}

// Resolve implements engine.Host.
func (h *host) Resolve(outcomes []engine.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.settle(outcomes)
}

// settle wakes the callers of commands that have been applied or have failed. The caller
// holds mu.
func (h *host) settle(outcomes []engine.Outcome) {
	answers := *h.calls.answers.Load()
	for i := range outcomes {
		o := &outcomes[i]
		if o.Err == nil && o.Position > h.through {
			h.late = append(h.late, *o)
			continue
		}
		if h.work >= ReturnReceipts {
			*(*h.calls.receipts.Load())[o.Ref] = service.Receipt{Token: service.Token{Number: uint64(o.Position)}}
		}
		answers[o.Ref] <- o.Err
	}
}

// until returns a channel that is closed when the host has applied the given position.
func (h *host) until(at engine.Position) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := waiter{at, make(chan struct{})}
	if h.through >= at {
		close(w.reached)
	} else {
		h.waiting = append(h.waiting, w)
	}
	return w.reached
}

func (h *host) at() (through engine.Position, installs int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.through, h.installs
}

// calls holds all call objects, which are reused.
type calls struct {
	// answers has the channel of each call, at the Ref of its proposal. The host reads no other memory
	// of a call, because with thousands of clients each further object is a cache miss.
	answers atomic.Pointer[[]chan error]
	// receipts is the same for the receipt of each call. Only the work ReturnReceipts uses it.
	receipts atomic.Pointer[[]*service.Receipt]

	mu   sync.Mutex
	free []*call
}

type call struct {
	engines *Engines
	done    chan error // holds one answer
	batch   [1]engine.Proposal
	entry   []byte // reused by the method "stamp"
	receipt service.Receipt
}

// stamp returns a command with a header like that of a group. The engine must have the feature
// CopiesData, because the next call reuses the memory.
func (c *call) stamp(data []byte) []byte {
	var header [stampBytes]byte
	binary.LittleEndian.PutUint64(header[:], uint64(time.Now().UnixNano()))
	c.entry = append(append(c.entry[:0], header[:]...), data...)
	return c.entry
}

func newCalls() *calls {
	c := &calls{}
	c.answers.Store(&[]chan error{})
	c.receipts.Store(&[]*service.Receipt{})
	return c
}

func (c *calls) take() *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.free); n > 0 {
		x := c.free[n-1]
		c.free = c.free[:n-1]
		return x
	}
	old := *c.answers.Load()
	x := &call{done: make(chan error, 1)}
	x.batch[0] = engine.Proposal{Kind: engine.KindCommand, Ref: uint64(len(old))}
	answers := slices.Concat(old, []chan error{x.done})
	c.answers.Store(&answers)
	receipts := slices.Concat(*c.receipts.Load(), []*service.Receipt{&x.receipt})
	c.receipts.Store(&receipts)
	return x
}

func (c *calls) give(x *call) {
	x.batch[0].Data = nil
	c.mu.Lock()
	c.free = append(c.free, x)
	c.mu.Unlock()
}
