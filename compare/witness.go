package compare

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/history"
)

const (
	// Probes are operations that check the engine's answers (see the type witness). Of every
	// probeEvery operations of a client, at most one is a probe. All clients together start at
	// most one probe in each interval of length probeSpacing.
	probeEvery   = 16
	probeSpacing = 500 * time.Microsecond
	// probesMax limits the recorded history of one load.
	probesMax = 200_000
	// At any time the probes use between probeKeys and probeKeysMax registers, and the same
	// number of counters. After probesAKey probes on each key they use new keys, because a key
	// with many concurrent operations or a long history takes long to check.
	probeKeys, probeKeysMax, probesAKey = 8, 256, 120
	// idBytes is the length of the unique number at the start of a value.
	idBytes = 8
)

// pacer decides when a client probes.
type pacer struct {
	since int
	last  time.Time
}

// newPacer spreads the clients' probes over time, because many probes at the same moment
// make a history that takes very long to check. The first client starts at once, so that
// even a short load is checked.
func newPacer(client, clients int) pacer {
	return pacer{last: time.Now().Add(-time.Duration(clients-client) * probeSpacing), since: probeEvery - 1 - client%probeEvery}
}

func (p *pacer) due(now time.Time, clients int) bool {
	if p.since++; p.since < probeEvery || now.Sub(p.last) < time.Duration(clients)*probeSpacing {
		return false
	}
	p.since, p.last = 0, now
	return true
}

// witness mixes probes into a load. Probes are operations on keys that only the witness uses,
// and it records the whole history of these keys. Each put has a unique value. All reads are
// linearizable, even if the workload's reads are not. Counters reveal how often a command took
// effect.
//
// The witness also records the log positions of all acknowledged writes, including the
// workload's writes. If two acknowledged writes have the same position, one of them was lost.
type witness struct {
	id      uint64
	keys    int64 // number of registers in use at a time; there are as many counters
	noModel bool  // the machine has no commands for probes
	count   atomic.Int64
	orders  orders
	history history.History

	mu       sync.Mutex
	used     map[string]history.Kind // the keys of the history, each with the kind of operation that reads it
	counters map[string]*counted
}

// counted has three figures of one counter: how many increments were acknowledged, how many
// other increments may have happened, and the counter's final value.
type counted struct{ acked, maybe, last int64 }

// witnesses counts all witnesses. Each needs keys of its own, because its check takes them to be empty at first.
var witnesses atomic.Uint64

func newWitness(clients int, k *keyspace) *witness {
	keys := int64(min(max(clients/probeKeys, probeKeys), probeKeysMax))
	return &witness{
		id: witnesses.Add(1), keys: keys, noModel: len(k.commands) > 0, orders: orders{seen: map[uint64]*ordersChunk{}},
		used: map[string]history.Kind{}, counters: map[string]*counted{},
	}
}

func (w *witness) open() bool { return !w.noModel && w.count.Load() < probesMax }

// probeKinds are the kinds of probes, in the order in which they take turns. Even keys are
// registers, and odd keys are counters.
var probeKinds = [...]history.Kind{history.Put, history.Add, history.Get, history.Count}

// opKinds has the Op.Kind of each kind of probe.
var opKinds = [...]string{history.Put: Put, history.Add: Add, history.Get: Get, history.Count: Count}

func (w *witness) keyName(key int64) string { return fmt.Sprintf("witness/%d/%d", w.id, key) }

// probe executes the next probe. value is a buffer of the workload's value size.
func (w *witness) probe(ctx context.Context, c Client, clientID int, value []byte) (Answer, error) {
	const kinds = int64(len(probeKinds))
	n := w.count.Add(1)
	// The keys change after a while. Each set of keys has w.keys registers and w.keys counters.
	round, place := n/(2*w.keys*probesAKey), n/kinds%w.keys
	in := history.Input{Kind: probeKinds[n%kinds], Key: w.keyName((round*w.keys+place)*2 + n%2)}
	op := Op{Kind: opKinds[in.Kind], Key: in.Key}
	if in.Kind == history.Put {
		binary.BigEndian.PutUint64(value, uint64(n))
		in.Value, op.Value = idOf(value), value
	}
	call := w.history.Begin(clientID, in)
	a, err := c.Do(ctx, op)
	switch {
	case err == nil:
		call.Answered(outputOf(a))
		w.note(in, true)
	case client.HappenedOf(err) != client.No && (in.Kind == history.Put || in.Kind == history.Add):
		call.Unanswered()
		w.note(in, false)
	}
	return a, err
}

// idOf returns the part of a value that makes it unique.
func idOf(value []byte) string { return string(value[:min(len(value), idBytes)]) }

func outputOf(a Answer) history.Output { return history.Output{Value: idOf(a.Value), Number: a.Number} }

// note remembers the key of a recorded probe for the final reads, and counts increments.
func (w *witness) note(in history.Input, answered bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if in.Kind == history.Put || in.Kind == history.Get {
		w.used[in.Key] = history.Get
		return
	}
	w.used[in.Key] = history.Count
	if in.Kind != history.Add {
		return
	}
	c := w.counters[in.Key]
	if c == nil {
		c = &counted{}
		w.counters[in.Key] = c
	}
	if answered {
		c.acked++
	} else {
		c.maybe++
	}
}

// orders is the set of the positions of acknowledged writes, as a bitmap.
type orders struct {
	mu    sync.Mutex
	seen  map[uint64]*ordersChunk
	twice int
}

const ordersPerChunk = 1 << 16

type ordersChunk [ordersPerChunk / 64]uint64

// ordersMax limits the memory for clusters whose positions are far apart.
const ordersMax = 1 << 12

func (o *orders) add(n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.seen[n/ordersPerChunk]
	if c == nil {
		if len(o.seen) >= ordersMax {
			return
		}
		c = new(ordersChunk)
		o.seen[n/ordersPerChunk] = c
	}
	word, bit := n%ordersPerChunk/64, uint64(1)<<(n%64)
	if c[word]&bit != 0 {
		o.twice++
	}
	c[word] |= bit
}

// countFrom counts the positions from n on.
func (o *orders) countFrom(n uint64) (count int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for at, c := range o.seen {
		for i := range uint64(ordersPerChunk) {
			if at*ordersPerChunk+i >= n && c[i/64]&(1<<(i%64)) != 0 {
				count++
			}
		}
	}
	return count
}
