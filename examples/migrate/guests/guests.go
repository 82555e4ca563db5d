// Package guests is a guest list for hashicorp/raft. It uses nothing of Diarchy, and does not change in the migration.
package guests

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

// A List is a raft.FSM. Each command is a name to add.
type List struct {
	mu    sync.Mutex
	names []string
}

// Names returns the guests in the order of their arrival.
func (l *List) Names() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.names)
}

// Apply implements raft.FSM. It returns the guest's number.
func (l *List) Apply(entry *raft.Log) any {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.names = append(l.names, strings.ToValidUTF8(string(entry.Data), "?"))
	return len(l.names)
}

// Snapshot implements raft.FSM.
func (l *List) Snapshot() (raft.FSMSnapshot, error) { return snapshot(l.Names()), nil }

// Restore implements raft.FSM.
func (l *List) Restore(r io.ReadCloser) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.NewDecoder(r).Decode(&l.names)
}

type snapshot []string

func (s snapshot) Persist(sink raft.SnapshotSink) error { return json.NewEncoder(sink).Encode(s) }
func (snapshot) Release()                               {}
