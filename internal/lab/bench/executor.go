package bench

import (
	"context"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// executor executes a host's commands in a goroutine of its own, as a group must. It has no sessions,
// limits, timeouts or metrics, and it survives no fault. Unlike a group, it does not gather small batches on followers. So
// only with large batches does it show the highest rate that a group can reach.
type executor struct {
	host *host
	wake chan struct{}
	done chan struct{} // closed when the goroutine has ended

	mu      sync.Mutex
	queue   []engine.Entry
	through engine.Position

	// Only the goroutine uses these fields, and only for the work ReturnReceipts.
	entries []fsm.Entry
	results []fsm.Result
	tail    []fsm.Entry // the newest commands, at their position modulo the length
}

// tailCommands is how many commands of the usual size a group keeps for Tail.
const tailCommands = 8 * mib / (CommandBytes + service.EntryOverhead)

func startExecutor(h *host) *executor {
	x := &executor{host: h, wake: make(chan struct{}, 1), done: make(chan struct{})}
	if h.work >= ReturnReceipts {
		x.tail = make([]fsm.Entry, tailCommands)
	}
	go x.run()
	return x
}

// stop ends the goroutine. The engine must have stopped.
func (x *executor) stop() {
	close(x.wake)
	<-x.done
}

func (x *executor) add(entries []engine.Entry, through engine.Position) {
	x.mu.Lock()
	x.queue, x.through = append(x.queue, entries...), through
	x.mu.Unlock()
	notify.Poke(x.wake)
}

func (x *executor) run() {
	defer close(x.done)
	var batch []engine.Entry
	for range x.wake {
		x.mu.Lock()
		batch, x.queue = x.queue, batch[:0]
		through := x.through
		x.mu.Unlock()
		if x.host.work >= ReturnReceipts {
			x.applyToMachine(batch)
		} else {
			for i := range batch {
				x.host.execute(batch[i].Data)
			}
		}
		x.answer(through)
		x.hash(batch) // after the answers, as in a group
	}
}

func (x *executor) applyToMachine(batch []engine.Entry) {
	x.entries, x.results = x.entries[:0], x.results[:0]
	for i := range batch {
		x.entries = append(x.entries, fsm.Entry{Index: uint64(batch[i].Position), Data: batch[i].Data[stampBytes:]})
	}
	x.results = append(x.results, make([]fsm.Result, len(batch))...)
	machine := mapMachine{state: x.host.machine}
	_ = machine.Apply(context.Background(), fsm.Batch{Entries: x.entries}, x.results) // never fails
	for i := range x.entries {
		x.tail[x.entries[i].Index%tailCommands] = x.entries[i]
	}
}

func (x *executor) hash(batch []engine.Entry) {
	for i := range batch {
		x.host.digest += xxhash.Sum64(batch[i].Data[stampBytes:])
	}
	for i := range x.results {
		x.host.digest += xxhash.Sum64(x.results[i].Value)
	}
}

// answer wakes the callers of the executed commands.
func (x *executor) answer(through engine.Position) {
	x.host.mu.Lock()
	defer x.host.mu.Unlock()
	x.host.reach(through)
}
