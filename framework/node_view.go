package framework

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// catalogueView is the catalogue as this node knows it. It may be out of date, and it is
// never modified. Views are ordered by the system group's incarnation first and by
// catalogue number second: after a recovery that lost commands, a newer view may have a
// lower number.
type catalogueView struct {
	seen        time.Time // when this node got it
	incarnation uint32
	state       *catalogue.State
	byID        map[engine.UUID]*catalogue.Group
	byName      map[string]*catalogue.Group
	nodes       map[engine.NodeID]*catalogue.Node
}

func newCatalogueView(incarnation uint32, s *catalogue.State) *catalogueView {
	v := &catalogueView{
		seen: time.Now(), incarnation: incarnation, state: s, byID: map[engine.UUID]*catalogue.Group{},
		byName: map[string]*catalogue.Group{}, nodes: map[engine.NodeID]*catalogue.Node{},
	}
	for i := range s.Groups {
		g := &s.Groups[i]
		v.byID[g.ID], v.byName[g.Name] = g, g
	}
	for i := range s.Nodes {
		v.nodes[s.Nodes[i].ID] = &s.Nodes[i]
	}
	return v
}

func (v *catalogueView) newerThan(incarnation uint32, number uint64) bool {
	if v.incarnation != incarnation {
		return v.incarnation > incarnation
	}
	return v.state.Number > number
}

// nodeName is a node's name for messages, or its id if the name is unknown.
func (v *catalogueView) nodeName(id engine.NodeID) string { return v.state.NameOf(id) }

// views holds the newest view. Its method get takes no lock.
type views struct {
	now     atomic.Pointer[catalogueView]
	mu      sync.Mutex
	early   *catalogueView // the newest that offerApplied has held back
	changed *notify.Signal
}

func newViews() *views {
	v := &views{changed: notify.New()}
	v.now.Store(newCatalogueView(0, &catalogue.State{Format: catalogue.Format}))
	return v
}

func (vs *views) get() *catalogueView   { return vs.now.Load() }
func (vs *views) wait() <-chan struct{} { return vs.changed.Wait() }

// offer stores a view if it is newer than the present one.
func (vs *views) offer(incarnation uint32, s *catalogue.State) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if e := vs.early; e != nil && e.incarnation == incarnation {
		if vs.early = nil; e.state.Number > s.Number {
			s = e.state
		}
	}
	vs.store(incarnation, s)
}

// offerApplied is offer for the states that this node's replica of the system group goes through. After a
// recovery, its replay begins with old states, by which the node would start destroyed groups again. So
// the first view of a new incarnation must come from the leader (see catalogueClient.follow).
func (vs *views) offerApplied(incarnation uint32, s *catalogue.State) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if incarnation > vs.get().incarnation {
		vs.early = &catalogueView{incarnation: incarnation, state: s}
		return
	}
	vs.store(incarnation, s)
}

func (vs *views) store(incarnation uint32, s *catalogue.State) {
	if have := vs.get(); incarnation > have.incarnation || incarnation == have.incarnation && s.Number > have.state.Number {
		vs.now.Store(newCatalogueView(incarnation, s))
		vs.changed.Raise()
	}
}

func (v *catalogueView) nodeNamed(name string) (engine.NodeID, bool) {
	if v.nodes[engine.NodeID(name)] != nil {
		return engine.NodeID(name), true
	}
	if c := v.state.NodeNamed(name); c != nil {
		return c.ID, true
	}
	return "", false
}

func (v *catalogueView) groupsOn(id engine.NodeID) []string {
	out := []string{}
	for _, g := range v.state.GroupsOn(id) {
		out = append(out, g.Name)
	}
	return out
}

// needsLevel returns an error if the cluster has not reached the feature level that a
// request needs.
func (v *catalogueView) needsLevel(what string, least int) error {
	if v.state.Cluster == (engine.UUID{}) {
		return engine.ErrNoQuorum.Because("this node has not seen the catalogue yet, so it does not know the cluster's feature level")
	}
	if now := v.state.FeatureLevel(); now < least {
		return engine.ErrUnsupported.Because("the cluster is at feature level %d, and %s needs level %d: see 'diarchy upgrade status'", now, what, least)
	}
	return nil
}

// keepResultBytes fills in result_bytes from the existing group if the spec leaves it out.
// The group may have been created by an earlier release, with another default.
func (v *catalogueView) keepResultBytes(spec service.GroupSpec) service.GroupSpec {
	if g := v.byName[spec.Name]; g != nil && spec.Limits.ResultBytes == 0 {
		spec.Limits.ResultBytes = g.Limits.ResultBytes
	}
	return spec
}
