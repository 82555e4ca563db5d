package consumers

import (
	"encoding/binary"
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A Table has a group's consumers. The zero value has none. One goroutine changes it, and gives the others its View.
type Table struct {
	list     []Consumer      // by name
	last     service.EventID // the newest id that was given out
	lastTurn uint64

	view *Table // nil after a change
}

// A Moment is where a group is when it executes an entry.
type Moment struct {
	History engine.UUID // as the log has it
	Number  uint64
	Time    int64
}

// View returns a copy that must not be changed. It returns the same one until the table changes.
func (t *Table) View() *Table {
	if t.view == nil {
		t.view = &Table{list: slices.Clone(t.list), last: t.last, lastTurn: t.lastTurn}
	}
	return t.view
}

// Len returns the number of consumers.
func (t *Table) Len() int { return len(t.list) }

// All returns the consumers, sorted by name.
func (t *Table) All() iter.Seq[*Consumer] {
	return func(yield func(*Consumer) bool) {
		for i := range t.list {
			if !yield(&t.list[i]) {
				return
			}
		}
	}
}

func (t *Table) search(name string) (int, bool) {
	return slices.BinarySearchFunc(t.list, name, func(c Consumer, name string) int { return strings.Compare(c.name, name) })
}

// Find returns a consumer, or ErrNoSuchConsumer.
func (t *Table) Find(name string) (*Consumer, error) {
	i, found := t.search(name)
	if !found {
		return nil, engine.ErrNoSuchConsumer.Because("the group has no consumer %q: see 'diarchy consumer list'", name)
	}
	return &t.list[i], nil
}

// nextID counts anew for each command. So if one replica emits other events for a command, the later ids stay right.
func (t *Table) nextID(at Moment) service.EventID {
	if t.last.Number != at.Number {
		t.last = service.EventID{Number: at.Number}
	}
	t.last.Ordinal++
	t.last.History = binary.LittleEndian.Uint64(at.History[:]) ^ uint64(at.Time)
	t.view = nil
	return t.last
}

// Add gives an event to the consumers that select it. If any does, it appends the event's record to b.
func (t *Table) Add(b []byte, at Moment, event *fsm.Output) []byte {
	for i := range t.list {
		if t.list[i].matches(event.Topic) {
			start := len(b)
			r := record{id: t.nextID(at), time: at.Time, isOversized: event.Err != "", topic: []byte(event.Topic), data: event.Data}
			b = r.append(b)
			t.push(r.id, event.Topic, b[start:])
			break
		}
	}
	return b
}

func (t *Table) push(id service.EventID, topic string, record []byte) {
	for i := range t.list {
		if c := &t.list[i]; c.matches(topic) {
			c.backlog.push(record)
			c.newest = id
		}
	}
}

// Replay adds events by the records that Add has made at the same moment. If they do not fit, it returns false, and
// the table must be discarded.
func (t *Table) Replay(at Moment, records []byte) bool {
	for d := (codec.Decoder{Rest: records}); len(d.Rest) > 0; {
		r := readRecord(&d)
		if d.Bad || r.id != t.nextID(at) {
			return false
		}
		t.push(r.id, string(r.topic), r.bytes)
	}
	return true
}

// Rewind stops all consumers, because their processes may have got events that the group has lost.
func (t *Table) Rewind() {
	for c := range t.All() {
		if !c.isRewound { // otherwise it has got none of the events since
			c.isRewound, c.survived, c.Turn = true, c.newest, Turn{}
		}
	}
	t.view = nil
}

// Replace is called on the table of a backup, which was taken at the given moment. The consumers that the group has
// got since then remain, and all keep their present topics. Otherwise they would miss events until somebody noticed.
func (t *Table) Replace(present *Table, taken Moment) {
	t.Rewind()
	for _, c := range present.list {
		if i, found := t.search(c.name); found {
			t.list[i].topic, t.list[i].isPrefix = c.topic, c.isPrefix
			t.list[i].takeSink(&c)
		} else {
			c.isRewound = false
			c.startAt(t.nextID(taken))
			t.list = slices.Insert(t.list, i, c)
		}
	}
	t.lastTurn = max(t.lastTurn, present.lastTurn)
	t.Rewind() // those that were added
}

// Backlog returns the size of all backlogs together, and the consumer with the largest.
func (t *Table) Backlog() (bytes int, largest string) {
	most := 0
	for i := range t.list {
		c := &t.list[i]
		bytes += c.backlog.bytes
		if c.backlog.bytes > most {
			most, largest = c.backlog.bytes, c.name
		}
	}
	return bytes, largest
}

// Events returns the length of a consumer's backlog, or 0 if there is no such consumer.
func (t *Table) Events(name string) int {
	if i, found := t.search(name); found {
		return t.list[i].backlog.count
	}
	return 0
}

// AppendDigest appends a hash of each backlog.
func (t *Table) AppendDigest(b []byte) []byte {
	for c := range t.All() {
		b = binary.LittleEndian.AppendUint64(b, c.backlog.digest)
	}
	return b
}

// Verify returns an error if a consumer's positions do not fit its backlog.
func (t *Table) Verify() error {
	for c := range t.All() {
		fits := c.position == c.newest
		if c.backlog.count > 0 {
			fits = c.position.Compare(c.backlog.firstOf(0).id) < 0
		}
		if !fits || c.acked.Compare(c.position) > 0 || c.newest.Compare(t.last) > 0 {
			return errors.New("the positions of consumer " + c.name + " do not fit its backlog")
		}
	}
	return nil
}
