package trace

import (
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// Traffic counts what all replicas of a group have sent and synced. Its JSON form is part of the report of a comparison.
type Traffic struct {
	// Messages has an element for each kind of message, the one with the most bytes first.
	Messages []Messages `json:"messages"`
	// Syncs counts the times that writes became durable, and SyncedCommands the commands in them.
	Syncs          int64 `json:"syncs"`
	SyncedCommands int64 `json:"synced_commands"`
}

// Messages counts the messages of one kind. PayloadBytes is the part of Bytes that is commands.
type Messages struct {
	Name         string `json:"name"`
	Count        int64  `json:"count"`
	Commands     int64  `json:"commands"`
	Bytes        int64  `json:"bytes"`
	PayloadBytes int64  `json:"payload_bytes"`
}

func (m *Messages) add(o Messages) {
	m.Count += o.Count
	m.Commands += o.Commands
	m.Bytes += o.Bytes
	m.PayloadBytes += o.PayloadBytes
}

// Total sums up the messages of all kinds.
func (t Traffic) Total() (sum Messages) {
	for _, m := range t.Messages {
		sum.add(m)
	}
	return sum
}

// Count counts a group's traffic while f runs. It does not depend on the Recorder's capacity.
func (r *Recorder) Count(group string, f func()) (Traffic, error) {
	t := &tally{group: group, writes: map[string][]engine.TraceEvent{}}
	r.Watch(t.add)
	f()
	r.Watch(nil)
	slices.SortStableFunc(t.Messages, func(a, b Messages) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return t.Traffic, t.err
}

type tally struct {
	Traffic
	group  string
	writes map[string][]engine.TraceEvent // of each node, that are not durable yet
	err    error
}

func (t *tally) add(e *Event) {
	if e.Kind == gap {
		t.err = ErrIncomplete
	}
	if e.Group != t.group {
		return
	}
	switch e.Kind {
	case engine.TraceSent:
		i := slices.IndexFunc(t.Messages, func(m Messages) bool { return m.Name == e.Name })
		if i < 0 {
			i, t.Messages = len(t.Messages), append(t.Messages, Messages{Name: e.Name})
		}
		t.Messages[i].add(Messages{Count: 1, Commands: int64(e.Commands), Bytes: int64(e.Bytes), PayloadBytes: int64(e.Payload)})
	case engine.TraceWrite:
		t.writes[e.Node] = append(t.writes[e.Node], e.TraceEvent)
	case engine.TraceSynced:
		writes, n := t.writes[e.Node], 0
		for ; n < len(writes) && writes[n].Seq <= e.Seq; n++ {
			t.SyncedCommands += int64(writes[n].Commands)
		}
		if n > 0 {
			t.Syncs++
		}
		t.writes[e.Node] = writes[n:]
	}
}
