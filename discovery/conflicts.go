package discovery

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// ConflictKind is the reason of a conflict: two nodes have the same name or id, or a node
// belongs to another cluster, or its release is too old.
type ConflictKind string

// Kinds of conflict.
const (
	// SameName: two nodes have the same name.
	SameName ConflictKind = "name"
	// SameID: two nodes have the same id and different addresses. Probably a data directory was
	// copied.
	SameID ConflictKind = "id"
	// OtherCluster: a node that belongs to another cluster contacts this cluster.
	OtherCluster ConflictKind = "cluster"
	// Outdated: a node's release is too old to run beside this one.
	Outdated ConflictKind = "release"
)

// Conflict describes a refused node and the node that it conflicts with.
type Conflict struct {
	Kind ConflictKind
	// Name, ID and Addr describe the refused node. Known is the node that it conflicts with.
	Name  string
	ID    engine.NodeID
	Addr  string
	Known string
	// PeerAddr is the refused node's port for other nodes.
	PeerAddr string
	// Text explains the conflict and what to do.
	Text        string
	First, Last time.Time
	Count       int
}

type conflictKey struct {
	kind ConflictKind
	name string
	id   engine.UUID
	addr netip.AddrPort
}

// conflictsMax limits the remembered conflicts. conflictLogEvery is how often a lasting
// conflict is logged.
const (
	conflictsMax     = 64
	conflictLogEvery = time.Minute
)

type conflictEntry struct {
	Conflict
	logged time.Time
}

// conflicts holds the recently refused nodes.
type conflicts struct {
	kept  time.Duration
	byKey map[conflictKey]*conflictEntry
}

func (c *conflicts) note(kind ConflictKind, r *record, known, text string, now time.Time) {
	k := conflictKey{kind, r.name, r.meta.ID, r.addr}
	e := c.byKey[k]
	if e == nil {
		if len(c.byKey) >= conflictsMax {
			return // enough conflicts are known already
		}
		if c.byKey == nil {
			c.byKey = map[conflictKey]*conflictEntry{}
		}
		e = &conflictEntry{Conflict: Conflict{
			Kind: kind, Name: r.name, ID: engine.NodeID(r.meta.ID.String()), Addr: r.addr.String(), First: now,
		}}
		c.byKey[k] = e
	}
	e.Known, e.PeerAddr, e.Text, e.Last = known, r.peerAddr(), text, now
	e.Count++
}

// remove removes the conflicts of a node that has been admitted.
func (c *conflicts) remove(r *record) {
	for _, kind := range []ConflictKind{SameName, SameID, OtherCluster, Outdated} {
		delete(c.byKey, conflictKey{kind, r.name, r.meta.ID, r.addr})
	}
}

// expire forgets the conflicts that are over, and reports whether an outdated node was among them.
func (c *conflicts) expire(now time.Time) (wasOutdated bool) {
	for k, e := range c.byKey {
		if now.Sub(e.Last) > c.kept {
			delete(c.byKey, k)
			wasOutdated = wasOutdated || k.kind == Outdated
		}
	}
	return wasOutdated
}

// toLog returns the conflicts that are due to be logged.
func (c *conflicts) toLog(now time.Time) []Conflict {
	var out []Conflict
	for _, e := range c.byKey {
		if e.logged.IsZero() || now.Sub(e.logged) >= conflictLogEvery && e.Last.After(e.logged) {
			e.logged = now
			out = append(out, e.Conflict)
		}
	}
	return out
}

func (c *conflicts) list() []Conflict {
	out := make([]Conflict, 0, len(c.byKey))
	for _, e := range c.byKey {
		out = append(out, e.Conflict)
	}
	slices.SortFunc(out, func(a, b Conflict) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Addr, b.Addr))
	})
	return out
}

func (r *record) String() string {
	return fmt.Sprintf("%s (node %s at %s)", r.name, r.meta.ID, r.addr)
}
