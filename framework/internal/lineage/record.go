package lineage

import (
	"crypto/rand"
	"encoding/binary"
	"maps"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Record is what a node stores. It is a value: its methods return changed copies.
type Record struct {
	Past Past `json:"past"`
	// Others has the newest mark that each other node has shown.
	Others map[engine.NodeID]Mark `json:"others,omitempty"`
	// Refusal is nil unless the directory was found to be a copy, and something is left to do about that.
	Refusal *Refusal `json:"refusal,omitempty"`
}

// A Refusal says that a directory is a copy. It goes through three stages:
//
//	found    all replicas are closed, and the node takes part in no group
//	Chosen   an operator has replaced or recovered a replica here, so this directory is the node from now on
//	Listed   Replicas has every group in which the original may have voted, so all others may open
//
// The list needs the present catalogue, because the original may have got replicas after the copy was made.
type Refusal struct {
	// Proof says how the copy was noticed.
	Proof string `json:"proof"`
	// Twin: the original was running. The node does not start until it is Chosen.
	Twin bool `json:"twin,omitempty"`
	// Count is a count that the original has reached.
	Count  uint64 `json:"count"`
	Chosen bool   `json:"chosen,omitempty"`
	Listed bool   `json:"listed,omitempty"`
	// Replicas says by group whether its replica may open.
	Replicas map[engine.UUID]bool `json:"replicas,omitempty"`
}

// isRefused reports whether the node takes part in no group.
func (r Record) isRefused() bool { return r.Refusal != nil && !r.Refusal.Chosen }

func (r Record) standing() standing {
	switch {
	case !r.isRefused():
		return sound
	case r.Refusal.Twin:
		return ended
	}
	return refused
}

func (r Record) mayOpen(group engine.UUID) bool {
	if r.Refusal == nil {
		return true
	}
	may, named := r.Refusal.Replicas[group]
	return may || !named && r.Refusal.Listed
}

// CheckStart returns an error if the node must not start.
func (r Record) CheckStart() error {
	if r.standing() != ended {
		return nil
	}
	return engine.ErrConflict.Because("this data directory is a copy: %s. To add a node, give it another, empty directory and a name of its own. "+
		"If this is the one that should run, see docs/runbooks/cloned-node.md", r.Refusal.Proof)
}

// Accepted returns the record of a directory that an operator has chosen with all its replicas.
func (r Record) Accepted(now time.Time) Record {
	// The clock is for an image that is accepted before it was refused, and perhaps for the second time.
	count := uint64(max(0, now.UnixMicro()))
	if r.Refusal != nil {
		count = max(count, r.Refusal.Count)
	}
	r.Past, r.Refusal = r.Past.leap(newStart(), count), nil
	return r
}

// Recovered returns the record after a group's recovery. That begins an incarnation in which no copy has voted.
func (r Record) Recovered(group engine.UUID, now time.Time) Record {
	if r.Refusal == nil {
		return r
	}
	replicas := map[engine.UUID]bool{}
	maps.Copy(replicas, r.Refusal.Replicas)
	replicas[group] = true
	r = r.chosen(now)
	r.Refusal.Replicas = replicas
	return r
}

// chosen returns the record in the stage Chosen at least, with a Refusal of its own.
func (r Record) chosen(now time.Time) Record {
	refusal := *r.Refusal
	if !refusal.Chosen {
		r = r.Accepted(now)
	}
	refusal.Chosen = true
	r.Refusal = &refusal
	return r
}

// Places is what the present catalogue says of a node.
type Places struct {
	// Groups are those that it places on the node, and those of which the node still has a replica.
	Groups []engine.UUID
	// Replacing: an operator replaces one of the node's replicas by a new one on the same node, and the
	// old one is no member any more.
	Replacing bool
}

// settled returns the record after a look at the present catalogue. A node without replicas has forgotten no vote,
// so it needs no operator.
func (r Record) settled(p Places, now time.Time) Record {
	if r.Refusal == nil || r.isRefused() && !p.Replacing && len(p.Groups) > 0 {
		return r
	}
	replicas := map[engine.UUID]bool{}
	for _, group := range p.Groups {
		if !r.mayOpen(group) {
			replicas[group] = false
		}
	}
	r = r.chosen(now)
	r.Refusal.Listed, r.Refusal.Replicas = true, replicas
	if len(replicas) == 0 {
		r.Refusal = nil
	}
	return r
}

func newStart() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return binary.BigEndian.Uint64(b[:])
}
