package feed

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// The topics, and what they begin with.
const (
	Prefix     = "feed/"
	EvenTopic  = Prefix + "even"
	OddTopic   = Prefix + "odd"
	TimerTopic = Prefix + "timer"
)

// Mark begins the commands and queries. Any query returns the data of the newest event.
const Mark = "feed"

const commandFormat = Mark + " %d %d %d"

// Command returns a command that emits some events, and two more after a delay unless that is 0 or a timer is set.
func Command(events int, delay time.Duration, salt uint64) []byte {
	return fmt.Appendf(nil, commandFormat, events, delay, salt)
}

// Machine keeps its state in memory.
type Machine struct {
	fsm.Base
	book  *Book
	group string

	mu    sync.Mutex
	state state
}

type state struct {
	Newest string
	Due    int64
}

// New returns an empty machine.
func New(book *Book, group string) *Machine { return &Machine{book: book, group: group} }

// Open implements fsm.Machine.
func (*Machine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "feed", Capabilities: fsm.Capabilities{Ticks: true, Events: true, QueriesIgnoreTime: true}}, nil
}

// Apply implements fsm.Machine.
func (m *Machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(results)
	if len(b.Entries) == 0 {
		m.fire(&results[0], b.Time)
	}
	for i, e := range b.Entries {
		m.fire(&results[i], e.Time)
		var events, delay int64
		_, _ = fmt.Sscanf(string(e.Data), commandFormat, &events, &delay, new(uint64)) // other commands do nothing
		for n := range events {
			m.emit(&results[i], []string{EvenTopic, OddTopic}[n%2], e.Time, e.Data)
		}
		if delay != 0 && m.state.Due == 0 {
			m.state.Due = e.Time + delay
		}
	}
	results[len(results)-1].Due = m.state.Due
	return nil
}

func (m *Machine) fire(to *fsm.Result, now int64) {
	if m.state.Due != 0 && m.state.Due <= now {
		m.state.Due = 0
		m.emit(to, TimerTopic, now, nil)
		m.emit(to, OddTopic, now, nil)
	}
}

func (m *Machine) emit(to *fsm.Result, topic string, now int64, cause []byte) {
	hash := sha256.Sum256(fmt.Appendln(nil, m.state.Newest, topic, now, cause))
	e := m.book.enter(m.state.Newest, Event{Group: m.group, Topic: topic, Data: fmt.Sprintf("%x", hash[:8]), Time: now})
	m.state.Newest = e.Data
	all := []string{e.Data}
	if m.book.Spoil != nil {
		all = m.book.Spoil(e)
	}
	for _, data := range all {
		to.Out = append(to.Out, fsm.Event(topic, []byte(data)))
	}
}

// Query implements fsm.Machine.
func (m *Machine) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return []byte(m.state.Newest), nil
}

// Snapshot implements fsm.Machine.
func (m *Machine) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.state) }

// Restore implements fsm.Machine.
func (m *Machine) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	s, err := fsm.RestoreJSON[state](r)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = s
	return err
}
