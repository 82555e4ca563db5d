package ledger

import (
	"slices"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// GarbledKey is a lock that no client uses. So clients get no wrong answer from a machine that diverges,
// not even before the group has found it.
const GarbledKey = LockPrefix + "garbled"

// Garble makes a group's machines on some nodes diverge, until the result is called. Each node's put other data into the
// events and later answers of the commands for GarbledKey. The ledger gets the right ones.
func (l *Ledger) Garble(group string, nodes ...string) (stop func()) {
	set := func(which garbling) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.garbling = which
		if len(which.nodes) > 1 {
			l.disputed = which.group
		}
	}
	set(garbling{group, nodes})
	return func() { set(garbling{}) }
}

// HasGarbledSeveral reports whether Garble has made more than one machine of a group diverge.
func (l *Ledger) HasGarbledSeveral(group string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return group != "" && l.disputed == group
}

// garbling has the arguments of Garble.
type garbling struct {
	group string
	nodes []string
}

// Rewrite changes the data of all outputs of a batch's commands for GarbledKey.
func Rewrite(b fsm.Batch, results []fsm.Result, change func(data []byte) []byte) {
	for i, e := range b.Entries {
		if uses, err := kv.Uses(e.Data); err != nil || len(uses) == 0 || uses[0].Key != GarbledKey {
			continue
		}
		out := slices.Clone(results[i].Out)
		for k := range out {
			out[k].Data = change(out[k].Data)
		}
		results[i].Out = out
	}
}

// garble is called after the ledger has got a batch. The caller holds the ledger's mutex.
func (m *Machine) garble(b fsm.Batch, results []fsm.Result) {
	if g := m.l.garbling; g.group == m.group && slices.Contains(g.nodes, m.node) {
		Rewrite(b, results, func([]byte) []byte { return []byte("garbled by " + m.node) })
	}
}
