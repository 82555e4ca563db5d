package ledger

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// An Event is something that may happen to a group and that explains what clients see.
type Event int

// The events.
const (
	Create Event = iota
	Destroy
	Restore
	Recover
	Replay       // an upgrade lets the new version execute what the old one has executed
	ShortenKeys  // the retention of idempotency keys becomes ShortRetention
	LimitBacklog // so that consumers which lag get commands rejected
	events
)

// group is all that has had one name.
type group struct {
	expected  [events]int
	histories []*history // in the order of their appearance
}

// Expect announces an event before each attempt to bring it about. The attempt may fail, or take
// effect much later. Clients begin to use a group when its creation is announced.
func (l *Ledger) Expect(e Event, name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.group(name)
	if e == Create && g.expected[Create] == 0 {
		l.names = append(l.names, name)
	}
	g.expected[e]++
}

// Expected reports whether one of the events was ever announced for a group.
func (l *Ledger) Expected(name string, oneOf ...Event) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(oneOf, func(e Event) bool { return l.group(name).expected[e] > 0 })
}

// Losses returns how many events were announced by which a group can lose commands.
func (l *Ledger) Losses(name string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.group(name).expected
	return own[Destroy] + own[Restore] + own[Recover]
}

// Groups returns the groups whose creation was announced, in that order.
func (l *Ledger) Groups() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.names)
}

// Histories returns the histories of the groups of a name, in the order of their appearance.
func (l *Ledger) Histories(name string) (ids []ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.group(name).histories {
		ids = append(ids, h.id)
	}
	return ids
}

// Identity returns the group of a history, with its incarnation.
func (l *Ledger) Identity(id ID) engine.GroupIdentity {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.histories[id]; h != nil {
		return h.group
	}
	return engine.GroupIdentity{}
}

func (l *Ledger) group(name string) *group {
	if l.groups[name] == nil {
		l.groups[name] = &group{}
	}
	return l.groups[name]
}

// enter returns the history in which a machine is. The caller holds mu.
func (l *Ledger) enter(m *Machine, of engine.GroupIdentity, id ID) *history {
	if h := l.histories[id]; h != nil {
		return h
	}
	h, g := &history{id: id, group: of, path: l.entries[:1:1]}, l.group(m.group)
	l.histories[id] = h
	if m.Past != FirstPast { // the image explains it
		return h
	}
	g.histories = append(g.histories, h)
	if lacks := g.unexplained(of); lacks != "" && g.expected[Create] > 0 { // the cluster makes groups of its own, to verify backups
		l.fail(Caused, "%s is in the new history %x, which no %s explains", m, id[:4], lacks)
	}
	return h
}

// unexplained returns the event that the newest history would need, or "". A recovered group may
// replay its restores, so each incarnation can have as many histories as the first.
func (g *group) unexplained(newest engine.GroupIdentity) string {
	created, restored := map[engine.UUID]bool{}, -1
	for _, h := range g.histories {
		created[h.group.ID] = true
		if h.group == newest {
			restored++
		}
	}
	switch {
	case len(created) > g.expected[Create] && g.expected[Destroy] == 0:
		return "creation"
	case restored > g.expected[Restore]:
		return "restore"
	case newest.Incarnation > 0 && g.expected[Recover] == 0:
		return "recovery"
	}
	return ""
}
