// Package ledger knows what the machines of a simulated cluster were given. That is the truth
// with which the answers to clients and to the operator are compared.
//
// All executed commands form a tree. Each is an [Entry] whose parent is the command before it, so
// an entry also stands for the state after it. A history is one path from the root. A restore or a
// recovery begins another path, which shares its beginning with the old one. Replicas agree if
// every machine is on the path of its history.
package ledger

import (
	"bytes"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// The names of the ledger's checks.
const (
	Agree    = "replicas agree"
	NotLost  = "nothing acknowledged is lost"
	Caused   = "a new history has a cause"
	Time     = "time never runs backwards"
	Rejected = "a rejected command never takes effect"
)

// ID names a history, like the field History of a token.
type ID = [16]byte

// Entry is an executed command. Its exported fields never change.
type Entry struct {
	// Parent is nil for the root, which is the empty state and has the number 0.
	Parent  *Entry
	Number  uint64
	Time    int64
	Command []byte
	Quota   int64

	serial, depth int
	captured      bool   // a snapshot has had the state after this entry
	version       string // of the machine that has executed it
	seed          fsm.Seed
	result        fsm.Result
	digest        []byte // nil until a machine has stopped here
	setBack       bool   // a restore of this state has set the time back
	limit         resultLimit
	children      []*Entry
}

func (e *Entry) String() string { return fmt.Sprintf("#%d (number %d)", e.serial, e.Number) }

// Result is the machine's result. Do not change it.
func (e *Entry) Result() fsm.Result { return e.result }

// Follows reports whether e comes after the other entry, on one path.
func (e *Entry) Follows(other *Entry) bool {
	return e.depth > other.depth && e.ancestor(other.depth) == other
}

func (e *Entry) ancestor(depth int) *Entry {
	for e.depth > depth {
		e = e.Parent
	}
	return e
}

type history struct {
	id    ID
	group engine.GroupIdentity
	path  []*Entry // from the root on
	acked uint64
}

// Ledger is safe for concurrent use.
type Ledger struct {
	// Feed has the events for consumers.
	Feed feed.Book

	trace *trace.Writer
	fail  func(check, format string, args ...any)

	mu         sync.Mutex
	entries    []*Entry // by serial
	executions map[string][]*Entry
	histories  map[ID]*history
	groups     map[string]*group
	names      []string
	untraced   []*Machine
	garbling   garbling
	disputed   string                   // see HasGarbledSeveral
	builds     map[[2]string]*installed // by node and group
	spoiled    *Spoiling                // nil while all snapshots work

	lengthenings []*lengthening
	loadings     []*Loading
	holders      []*Machine               // those that have a state or load one, and are not closed
	costs        map[string]time.Duration // of a command, by group
	rejected     map[string]bool          // by command
}

// New returns an empty ledger, which reports a failed check to the function.
func New(t *trace.Writer, fail func(check, format string, args ...any)) *Ledger {
	return &Ledger{
		trace: t, fail: fail, entries: []*Entry{{}},
		executions: map[string][]*Entry{}, histories: map[ID]*history{}, groups: map[string]*group{}, builds: map[[2]string]*installed{},
		costs: map[string]time.Duration{}, rejected: map[string]bool{},
	}
}

// From returns the entries of a history from a number on, as far as any machine has come. The
// first is the state at that number: the last entry whose number is not higher. The result is empty
// if no machine has been in the history. Do not change it.
func (l *Ledger) From(id ID, number uint64) []*Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.histories[id]
	if h == nil {
		return nil
	}
	after := sort.Search(len(h.path), func(i int) bool { return h.path[i].Number > number })
	return slices.Clip(h.path[after-1:])
}

// At returns the state of a history at a number, or nil if no machine has been in the history.
// Equal states are equal pointers, also in different histories.
func (l *Ledger) At(id ID, number uint64) *Entry {
	if path := l.From(id, number); len(path) > 0 {
		return path[0]
	}
	return nil
}

// Has reports whether a history has an entry, and so all commands before it.
func (l *Ledger) Has(id ID, e *Entry) bool { return e != nil && l.At(id, e.Number) == e }

// WasSetBack reports whether a restore has continued from an entry with an earlier time.
func (l *Ledger) WasSetBack(e *Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return e.setBack
}

// Executions returns the entries of a command, in all histories.
func (l *Ledger) Executions(command []byte) []*Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.executions[string(command)])
}

// Acknowledge notes that a client was told of a command's success.
func (l *Ledger) Acknowledge(id ID, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.histories[id]; h != nil {
		h.acked = max(h.acked, number)
	}
}

// Acknowledged returns the highest number of a history that a client was told.
func (l *Ledger) Acknowledged(id ID) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.histories[id]; h != nil {
		return h.acked
	}
	return 0
}

// executed returns the entry of a command that a machine has just executed. The caller holds mu.
func (l *Ledger) executed(m *Machine, c fsm.Entry, seed fsm.Seed, result fsm.Result) *Entry {
	replays := m.history == nil && l.group(m.group).expected[Replay] > 0
	for _, e := range m.at.children {
		if e.Number == c.Index && e.Time == c.Time && e.Quota == c.Quota && (e.version == m.version || replays) && bytes.Equal(e.Command, c.Data) {
			if seed != e.seed {
				l.fail(Agree, "%s has got another seed for %s than another replica", m, e)
			}
			if !bytes.Equal(e.result.Value, result.Value) || e.result.Err != result.Err {
				l.fail(Agree, "%s has the result %q %q for %s, another replica had %q %q", m, result.Value, result.Err, e, e.result.Value, e.result.Err)
			}
			if got, want := fmt.Sprint(result.Out), fmt.Sprint(e.result.Out); got != want {
				l.fail(Agree, "%s has the outputs %s for %s, another replica had %s", m, got, e, want)
			}
			return e
		}
	}
	result.Out = slices.Clone(result.Out)
	e := &Entry{
		Parent: m.at, Number: c.Index, Time: c.Time, Command: bytes.Clone(c.Data), Quota: c.Quota,
		serial: len(l.entries), depth: m.at.depth + 1, version: m.version, seed: seed, result: result,
	}
	l.entries, m.at.children = append(l.entries, e), append(m.at.children, e)
	l.executions[string(e.Command)] = append(l.executions[string(e.Command)], e)
	l.trace.Printf(trace.Input, m.group, "#%d follows #%d: number %d, time %d, command %.2000q", e.serial, m.at.serial, e.Number, e.Time, e.Command)
	l.checkRejected(e.Command)
	switch {
	case e.Number <= m.at.Number:
		l.fail(Agree, "%s was given %s after %s", m, e, m.at)
	case e.Time < m.at.Time && !m.at.setBack:
		l.fail(Time, "%s was given %s with a time %d ns before that of %s", m, e, m.at.Time-e.Time, m.at)
	}
	return e
}

// place checks that a machine is on the path of its history, or continues that path. The caller
// holds mu.
func (l *Ledger) place(m *Machine) {
	h := m.history
	var beyond []*Entry
	e := m.at
	for ; e.depth >= len(h.path); e = e.Parent {
		beyond = append(beyond, e)
	}
	if h.path[e.depth] == e {
		slices.Reverse(beyond)
		h.path = append(h.path, beyond...)
		return
	}
	for h.path[e.depth-1] != e.Parent {
		e = e.Parent
	}
	if other := h.path[e.depth]; other.Number <= h.acked {
		l.fail(NotLost, "%s has executed %s in the place of %s, but commands up to %d were acknowledged", m, e, other, h.acked)
	} else {
		l.fail(Agree, "%s has executed %s in the place of %s", m, e, other)
	}
}

// compare checks a machine's state against that of the others at the same entry. The caller holds
// mu.
func (l *Ledger) compare(m *Machine, digest []byte) {
	if m.at.digest == nil {
		m.at.digest = digest
	} else if !bytes.Equal(m.at.digest, digest) {
		l.fail(Agree, "%s has the digest %x at %s, another replica had %x", m, digest, m.at, m.at.digest)
	}
}
