// Package feed has the state machines whose events the simulated consumers get, and the record of those events.
//
// A machine's state is a hash of all its events so far, and each event has that hash as its data. So the events of a run form
// a tree, which branches where a restore or recovery has lost some. The tree owes nothing to the framework's event ids.
//
// Read this file first, then machine.go.
package feed

import (
	"strings"
	"sync"
)

// An Event is what a machine has emitted. It never changes.
type Event struct {
	// Parent is the machine's event before it, or nil.
	Parent *Event
	// Serial counts the events of the run, from 1.
	Serial             int
	Group, Topic, Data string
	Time               int64
}

func (e *Event) String() string {
	if e == nil {
		return "no event"
	}
	return e.Topic + " " + e.Data
}

// Includes reports whether the other event is e, or comes before it on its branch. e may be nil.
func (e *Event) Includes(other *Event) bool {
	for e != nil && e.Serial > other.Serial {
		e = e.Parent
	}
	return e == other
}

// Last returns the newest event up to e whose topic has a prefix, or nil. e may be nil.
func (e *Event) Last(prefix string) *Event {
	for e != nil && !strings.HasPrefix(e.Topic, prefix) {
		e = e.Parent
	}
	return e
}

// A Book has the events of a run. The zero value is ready, and safe for concurrent use.
type Book struct {
	// Spoil is nil, or a planted fault that returns the data of what a machine emits in the place of an event.
	Spoil func(*Event) []string

	mu     sync.Mutex
	events map[string]*Event // by data
}

// Find returns the event with the given data, or nil.
func (b *Book) Find(data []byte) *Event {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.events[string(data)]
}

// Len returns the highest Event.Serial so far.
func (b *Book) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.events)
}

// enter adds an event, unless another replica has.
func (b *Book) enter(parent string, e Event) *Event {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.events == nil {
		b.events = map[string]*Event{}
	}
	if b.events[e.Data] == nil {
		e.Parent, e.Serial = b.events[parent], len(b.events)+1
		b.events[e.Data] = &e
	}
	return b.events[e.Data]
}
