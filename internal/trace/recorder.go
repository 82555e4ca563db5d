package trace

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// Recorder keeps the newest events of a cluster. It is safe for concurrent use.
type Recorder struct {
	capacity int

	mu   sync.Mutex
	ring []Event // in the order of their arrival, beginning at "oldest"
	// oldest is 0 until the ring is full.
	oldest int
	// dropped is the time of the latest event that has left the ring.
	dropped int64
	// states has the last change of each replica's role, and of each node's fault, that has left the ring.
	states map[Source]Event
	names  map[engine.NodeID]string
	groups map[string]bool
	watch  func(*Event)
}

// NewRecorder returns a Recorder that keeps so many events.
func NewRecorder(capacity int) *Recorder {
	return &Recorder{capacity: capacity, states: map[Source]Event{}, names: map[engine.NodeID]string{}, groups: map[string]bool{}}
}

// Add records an event.
func (r *Recorder) Add(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Kind == engine.TraceRole {
		r.names[e.Self], r.groups[e.Group] = e.Node, true
	}
	at := len(r.ring)
	if at < r.capacity {
		r.ring = append(r.ring, e)
	} else {
		at, r.oldest = r.oldest, (r.oldest+1)%r.capacity
		old := &r.ring[at]
		r.dropped = max(r.dropped, old.At)
		if changesState(old) {
			r.states[old.Source] = *old
		}
		*old = e
	}
	if r.watch != nil {
		r.watch(&r.ring[at])
	}
}

// Mark records that a node is Down or Up from the given time on.
func (r *Recorder) Mark(at time.Time, node string, kind engine.TraceKind, what string) {
	r.Add(Event{at.UnixNano(), Source{Node: node}, engine.TraceEvent{Kind: kind, Name: what}})
}

// Watch passes all later events to f, one at a time, until the next call. f is quick, does not call the Recorder, and may be nil.
func (r *Recorder) Watch(f func(*Event)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watch = f
}

// Groups returns the names of the groups that have had events.
func (r *Recorder) Groups() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.groups))
}

func changesState(e *Event) bool { return e.Kind == engine.TraceRole || e.Kind == Down || e.Kind == Up }

// Recording has the events of one group from some moment on.
type Recording struct {
	// From is that moment, and Lanes has the roles then.
	From  int64
	Lanes []diagram.Lane
	// Leader is the node that led then, or "". Engine is its engine, and "era" its Source.Era.
	Leader, Engine string
	era            engine.UUID
	// Events are in the order of their times.
	Events []Event
	names  map[engine.NodeID]string
}

// The errors of Since.
var (
	ErrNoTrace    = errors.New("the engine reports no trace")
	ErrIncomplete = errors.New("there were too many events to record them all")
)

// Since returns a group's events from the given time on. With ErrIncomplete, it returns those that it has.
func (r *Recorder) Since(group string, from time.Time) (*Recording, error) {
	r.mu.Lock()
	all := slices.DeleteFunc(slices.Collect(maps.Values(r.states)), func(e Event) bool { return e.Group != group && e.Group != "" })
	out := &Recording{From: from.UnixNano(), names: maps.Clone(r.names)}
	for i := range r.ring {
		e := &r.ring[(r.oldest+i)%len(r.ring)]
		if (e.Group == group || e.Group == "") && (e.At >= out.From || changesState(e)) {
			all = append(all, *e)
		}
	}
	complete := r.dropped < out.From
	r.mu.Unlock()
	slices.SortStableFunc(all, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	first, _ := slices.BinarySearchFunc(all, out.From, func(e Event, at int64) int { return cmp.Compare(e.At, at) })
	out.Events = all[first:]
	out.setLanes(all[:first])
	switch {
	case len(out.Lanes) == 0:
		return nil, ErrNoTrace
	case !complete || slices.ContainsFunc(out.Events, func(e Event) bool { return e.Kind == gap }):
		return out, ErrIncomplete
	}
	return out, nil
}

// setLanes finds the roles that the earlier events leave. A replica that starts later begins as stopped.
func (r *Recording) setLanes(earlier []Event) {
	roles, down := map[string]string{}, map[string]bool{}
	for _, events := range [][]Event{earlier, r.Events} {
		for _, e := range events {
			if e.Group != "" {
				roles[e.Node] = diagram.Stopped
			}
		}
	}
	r.era = presentEra(earlier)
	for _, e := range earlier {
		if e.Kind != engine.TraceRole {
			down[e.Node] = e.Kind == Down
			continue
		}
		if e.Era != r.era {
			continue
		}
		roles[e.Node] = e.Role.String()
		if e.Role == engine.RoleLeader {
			r.Leader, r.Engine = e.Node, e.Engine
		}
	}
	for _, node := range slices.Sorted(maps.Keys(roles)) {
		if down[node] {
			roles[node] = diagram.Stopped
		}
		r.Lanes = append(r.Lanes, diagram.Lane{Node: node, Role: roles[node]})
	}
	if roles[r.Leader] != diagram.Leader {
		r.Leader = ""
	}
}

// presentEra returns the era of the newest leader that still leads, or else that of the newest role.
// An era that has ended reports its last roles after the next one has elected its leader.
func presentEra(earlier []Event) (era engine.UUID) {
	superseded := map[Source]bool{}
	for _, e := range slices.Backward(earlier) {
		if e.Kind != engine.TraceRole || superseded[e.Source] {
			continue
		}
		if e.Role == engine.RoleLeader {
			return e.Era
		}
		if len(superseded) == 0 {
			era = e.Era
		}
		superseded[e.Source] = true
	}
	return era
}

// micros returns a time as it is in a Step.
func (r *Recording) micros(at int64) float64 { return float64((at - r.From) / 1000) }
