package keys

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

const (
	// The budget for long results is so many bytes for each key of the limit, and at least budgetMin.
	budgetPerKey = 64
	budgetMin    = 64 << 20
)

// A Table is a queue of records with an index. One goroutine changes it, and any may read it.
//
// Invariants:
//   - All blocks but the last are full, and the first has a record that has not expired.
//   - The times of the records never decrease.
//   - "index" and "byOwner" have exactly the records that have not expired.
//   - "weight" is the sum over the blocks.
type Table struct {
	mu        sync.Mutex
	limit     int
	retention time.Duration

	blocks  []block
	expired int                    // records at the start of the first block
	base    uint32                 // the serial number of that block's first record; it wraps
	index   map[codec.KeyID]uint32 // serial numbers
	byOwner map[service.Owner]int
	weight  int
}

// New returns an empty table.
func New(l service.Limits) *Table {
	t := &Table{}
	t.SetLimits(l)
	return t
}

// SetLimits also applies to the keys that the table has.
func (t *Table) SetLimits(l service.Limits) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit, t.retention = l.KeysMax(), l.KeyRetention()
}

// Find returns the record of a key. Its bytes must not be changed. Its Key differs from the one that was looked for
// if another command has used that.
func (t *Table) Find(id codec.KeyID) (Record, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	serial, ok := t.index[id]
	if !ok {
		return Record{}, false
	}
	i := int(serial - t.base)
	return t.blocks[i/blockRecords].record(i % blockRecords)
}

// Add stores a copy of a record whose key is not in the table, and whose time is not before that of the others.
func (t *Table) Add(r *Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.index == nil {
		t.index, t.byOwner = map[codec.KeyID]uint32{}, map[service.Owner]int{}
	}
	i := t.expired + len(t.index)
	if i == len(t.blocks)*blockRecords {
		t.blocks = append(t.blocks, t.nextBlock())
	}
	last := &t.blocks[len(t.blocks)-1]
	before := last.weight
	last.add(r)
	t.weight += last.weight - before
	t.index[r.ID] = t.base + uint32(i)
	t.byOwner[r.Owner]++
	if budget := max(budgetMin, budgetPerKey*t.limit); t.weight > budget {
		t.dropResults(budget - budget/4) // more than is needed, because it copies blocks
	}
}

// nextBlock allocates all heads at once, unless the table may stay small.
func (t *Table) nextBlock() block {
	if len(t.blocks) == 0 {
		return block{}
	}
	return block{heads: make([]byte, 0, blockRecords*headBytes)}
}

// dropResults drops the oldest long results until the others have the given weight.
func (t *Table) dropResults(weight int) {
	for i := 0; t.weight > weight; i++ {
		if old := t.blocks[i]; old.weight > 0 {
			t.blocks[i] = old.without(t.weight - weight)
			t.weight += t.blocks[i].weight - old.weight
		}
	}
}

// Expire removes the keys whose retention has passed at the given time of the group.
func (t *Table) Expire(now int64) {
	if len(t.blocks) == 0 { // only this goroutine writes
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	through := now - int64(t.retention)
	if last := &t.blocks[len(t.blocks)-1]; last.time(last.len()-1) <= through {
		t.blocks, t.expired, t.index, t.byOwner, t.weight = nil, 0, nil, nil, 0 // a map never shrinks
		return
	}
	for t.blocks[0].time(t.expired) <= through {
		t.removeOldest()
	}
}

func (t *Table) removeOldest() {
	r, _ := t.blocks[0].record(t.expired)
	delete(t.index, r.ID)
	t.byOwner[r.Owner]--
	if t.byOwner[r.Owner] == 0 {
		delete(t.byOwner, r.Owner)
	}
	t.expired++
	if t.expired == blockRecords {
		t.weight -= t.blocks[0].weight
		t.blocks[0] = block{}
		t.blocks, t.expired, t.base = t.blocks[1:], 0, t.base+blockRecords
	}
}

// NextExpiry returns the time at which the oldest key expires, or the highest time if there is none.
func (t *Table) NextExpiry() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.blocks) == 0 {
		return math.MaxInt64
	}
	return t.blocks[0].time(t.expired) + int64(t.retention)
}

// ResultsThrough counts the keys up to a command that have a result, and returns when the last of them expires.
func (t *Table) ResultsThrough(number uint64) (count int, until int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := t.expired; i < t.expired+len(t.index); i++ {
		r, _ := t.blocks[i/blockRecords].record(i % blockRecords)
		if r.Number <= number && len(r.Value)+len(r.Err) > 0 {
			count, until = count+1, r.Time+int64(t.retention)
		}
	}
	return count, until
}

// share is how many keys an owner may have: nine tenths of what the others leave. Without access control there is
// only the owner 0, who may have all.
func (t *Table) share(owner service.Owner) int {
	left := t.limit - len(t.index) + t.byOwner[owner]
	if owner == 0 {
		return left
	}
	return left - left/10
}

// HasRoom reports whether an owner may use another key.
func (t *Table) HasRoom(owner service.Owner) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byOwner[owner] < t.share(owner)
}

// Usage returns the number of keys, and the highest percentage of its share that an owner has used.
func (t *Table) Usage() (count, percent int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for owner, own := range t.byOwner {
		percent = max(percent, percentOf(own, t.share(owner)))
	}
	return len(t.index), max(percent, percentOf(len(t.index), t.limit))
}

func percentOf(used, room int) int { return 100 * used / max(room, used) }

// FullestCaller is Usage without the owners for which the function returns "". It returns the function's result for
// the owner with the most keys, and that owner's percentage. If the table as a whole is fuller, it returns "" and the table's.
func (t *Table) FullestCaller(describe func(service.Owner) string) (caller string, percent int) {
	type use struct {
		owner         service.Owner
		keys, percent int
	}
	var fuller []use
	t.mu.Lock()
	whole := percentOf(len(t.index), t.limit)
	for owner, own := range t.byOwner {
		if p := percentOf(own, t.share(owner)); p >= whole {
			fuller = append(fuller, use{owner, own, p})
		}
	}
	t.mu.Unlock() // the applier must not wait for the function
	slices.SortFunc(fuller, func(a, b use) int { return cmp.Or(b.keys-a.keys, cmp.Compare(a.owner, b.owner)) })
	for _, u := range fuller {
		if caller := describe(u.owner); caller != "" {
			return caller, u.percent
		}
	}
	return "", whole
}

// Capture returns the table's bytes: an uvarint with the number of expired records among them, which only old snapshots
// have, and then the heads and the results of each block. It copies only the first block.
// They stay valid while the table changes. An empty table has none.
func (t *Table) Capture() [][]byte {
	if len(t.blocks) == 0 {
		return nil
	}
	pieces := [][]byte{binary.AppendUvarint(nil, 0)}
	for i, b := range t.blocks {
		if i == 0 && t.expired > 0 {
			b = b.from(t.expired)
		}
		pieces = append(pieces, slices.Clip(b.heads), slices.Clip(b.results))
	}
	return pieces
}

var errDamaged = codec.Damaged("the table of idempotency keys")

// Load fills an empty table with what Capture has returned.
func (t *Table) Load(pieces [][]byte) error { return t.load(pieces, func(*Record) {}) }

// Restore is Load for a backup. A restore can set the group's time back, and the group's calls are not those of the backup.
func (t *Table) Restore(pieces [][]byte, now int64) error {
	return t.load(pieces, func(r *Record) {
		r.Time = min(r.Time, now)
		if r.Outcome == Deferred {
			r.Result = Result{Outcome: Unknown}
		}
	})
}

func (t *Table) load(pieces [][]byte, adapt func(*Record)) error {
	if len(pieces) == 0 {
		return nil
	}
	d := codec.Decoder{Rest: pieces[0]}
	from := d.Uvarint()
	if !d.Ended() || from >= blockRecords || len(pieces)%2 == 0 {
		return errDamaged
	}
	newest := int64(math.MinInt64)
	for pair := range slices.Chunk(pieces[1:], 2) {
		b := block{heads: pair[0], results: pair[1]}
		for i := int(from); i < b.len(); i++ {
			r, ok := b.record(i)
			if _, twice := t.index[r.ID]; !ok || twice || r.Outcome == Unused || r.Time < newest {
				return errDamaged
			}
			newest = r.Time
			adapt(&r)
			t.Add(&r)
		}
		from = 0
	}
	return nil
}

// Verify returns an error if the table's counts do not agree.
func (t *Table) Verify() error {
	var records, weight, owned int
	for i := range t.blocks {
		records, weight = records+t.blocks[i].len(), weight+t.blocks[i].weight
	}
	for _, n := range t.byOwner {
		owned += n
	}
	if records-t.expired != len(t.index) || owned != len(t.index) || weight != t.weight {
		return errors.New("the keys or their results are miscounted")
	}
	return nil
}
