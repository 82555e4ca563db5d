package planted

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// machine stores text under keys. Its commands are:
//
//	put KEY VALUE   stores VALUE and returns the old value
//	stamp KEY       stores and returns the time
//	draw KEY        stores and returns a random number
//	where KEY       stores and returns "here", or with some faults a value that depends on the
//	                process or the computer
//	delete KEY
//	keys            returns all keys, in order
//	writes          returns the number of executed put, stamp, draw, where and delete commands
//
// A query consists of a key, and returns the key's value.
type machine struct {
	fsm.Base
	fault string

	mu      sync.RWMutex
	state   state
	history []map[string]string // for the fault "grows"
}

type state struct {
	Values map[string]string
	Writes int
}

func emptyState() state { return state{Values: map[string]string{}} }

// Open implements fsm.Machine. The name is the same with every fault.
func (m *machine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name: "planted", Version: "1", Capabilities: fsm.Capabilities{Digest: true},
		Commands: fsm.Draw(Command), Queries: fsm.Draw(randomKey),
	}, nil
}

// Apply implements fsm.Machine.
func (m *machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, e := range b.Entries {
		value, refusal := m.execute(e)
		results[i] = fsm.Result{Value: []byte(value), Err: refusal}
	}
	return nil
}

func (m *machine) execute(e fsm.Entry) (value, refusal string) {
	word := strings.SplitN(string(e.Data), " ", 3)
	switch {
	case word[0] == "keys" && len(word) == 1:
		return m.keys(), ""
	case word[0] == "writes" && len(word) == 1:
		return strconv.Itoa(m.state.Writes), ""
	case word[0] == "stamp" && len(word) == 2:
		return m.write(word[1], m.time(e)), ""
	case word[0] == "draw" && len(word) == 2:
		return m.write(word[1], m.lot(e)), ""
	case word[0] == "where" && len(word) > 1:
		return m.write(word[1], m.outside(e, word[len(word)-1])), ""
	case word[0] == "put" && (len(word) == 3 || len(word) == 2 && m.fault == "panics"):
		old := m.state.Values[word[1]]
		m.write(word[1], word[2])
		return old, ""
	case word[0] == "delete" && len(word) == 2:
		m.state.Writes++
		delete(m.state.Values, word[1])
		return "", ""
	}
	return "", "no such command"
}

func (m *machine) write(key, value string) string {
	if m.fault == "grows" {
		m.history = append(m.history, maps.Clone(m.state.Values))
	}
	m.state.Writes++
	m.state.Values[key] = value
	return value
}

func (m *machine) time(e fsm.Entry) string {
	now := time.Unix(0, e.Time)
	if m.fault == "clock" {
		now = time.Now()
	}
	return now.UTC().Format(time.RFC3339Nano)
}

func (m *machine) lot(e fsm.Entry) string {
	const most = 1 << 30
	if m.fault == "random" {
		return strconv.Itoa(rand.IntN(most))
	}
	return strconv.Itoa(rand.New(rand.NewPCG(e.Index, uint64(e.Time))).IntN(most))
}

func (m *machine) keys() string {
	if m.fault == "maporder" {
		return strings.Join(slices.Collect(maps.Keys(m.state.Values)), " ")
	}
	return strings.Join(slices.Sorted(maps.Keys(m.state.Values)), " ")
}

// Query implements fsm.Machine.
func (m *machine) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return []byte(m.state.Values[string(q.Data)]), nil
}

// Digest implements fsm.Machine.
func (m *machine) Digest(context.Context) ([]byte, error) {
	b, err := json.Marshal(m.state) // json.Marshal sorts the keys of a map
	sum := sha256.Sum256(b)
	return sum[:], err
}

// Unsavable is a key. While it has the value "yes", snapshots fail.
const Unsavable = "unsavable"

// Unloadable is a key. A snapshot in which it has the value "yes" cannot be restored.
const Unloadable = "unloadable"

// Snapshot implements fsm.Machine.
func (m *machine) Snapshot(context.Context) (fsm.Snapshot, error) {
	st := m.state
	if st.Values[Unsavable] == "yes" {
		return nil, fsm.ErrUnsavable
	}
	if m.fault == "forgets" {
		st.Writes = 0
	}
	b, err := json.Marshal(st)
	return captured(b), err
}

type captured []byte

func (c captured) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(c)
	return int64(n), err
}
func (captured) Release() {}

// Restore implements fsm.Machine.
func (m *machine) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	st := emptyState()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fault == "leaks" {
		st.Values = m.state.Values
	}
	if err := json.Unmarshal(b, &st); err != nil {
		return err
	}
	if st.Values == nil {
		return errors.New("a snapshot without values")
	}
	if st.Values[Unloadable] == "yes" {
		return errors.New("a snapshot that cannot be loaded")
	}
	m.state = st
	return nil
}
