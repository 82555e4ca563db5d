package view

import (
	"cmp"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// View is the catalogue as this node knows it. It may be out of date, and it is
// never modified. Views are ordered by the system group's incarnation first and by
// catalogue number second: after a recovery that lost commands, a newer view may have a
// lower number.
type View struct {
	Seen        time.Time // when this node got it
	Incarnation uint32
	State       *catalogue.State
	ByID        map[engine.UUID]*catalogue.Group
	ByName      map[string]*catalogue.Group
	Nodes       map[engine.NodeID]*catalogue.Node
	Crowded     map[string]bool // see catalogue.State.Crowded
}

// New indexes a catalogue. The incarnation is that of the system group.
func New(incarnation uint32, s *catalogue.State) *View {
	v := &View{
		Seen: time.Now(), Incarnation: incarnation, State: s, ByID: map[engine.UUID]*catalogue.Group{},
		ByName: map[string]*catalogue.Group{}, Nodes: map[engine.NodeID]*catalogue.Node{}, Crowded: s.Crowded(),
	}
	for i := range s.Groups {
		g := &s.Groups[i]
		v.ByID[g.ID], v.ByName[g.Name] = g, g
	}
	for i := range s.Nodes {
		v.Nodes[s.Nodes[i].ID] = &s.Nodes[i]
	}
	return v
}

// NewerThan reports whether the view comes after the one with this incarnation and number.
func (v *View) NewerThan(incarnation uint32, number uint64) bool {
	if v.Incarnation != incarnation {
		return v.Incarnation > incarnation
	}
	return v.State.Number > number
}

// NodeName is a node's name for messages, or its id if the name is unknown.
func (v *View) NodeName(id engine.NodeID) string { return v.State.NameOf(id) }

// NodeNamed finds a node by its id or its name.
func (v *View) NodeNamed(name string) (engine.NodeID, bool) {
	if v.Nodes[engine.NodeID(name)] != nil {
		return engine.NodeID(name), true
	}
	if c := v.State.NodeNamed(name); c != nil {
		return c.ID, true
	}
	return "", false
}

// GroupNamesOn returns the names of the groups that are placed on a node.
func (v *View) GroupNamesOn(id engine.NodeID) []string {
	out := []string{}
	for _, g := range v.State.GroupsOn(id) {
		out = append(out, g.Name)
	}
	return out
}

// NeedsLevel returns an error if the cluster has not reached the feature level that a
// request needs.
func (v *View) NeedsLevel(what string, least int) error {
	if !v.Formed() {
		return engine.ErrNoQuorum.Because("this node has not seen the catalogue yet, so it does not know the cluster's feature level")
	}
	if now := v.State.FeatureLevel(); now < least {
		return engine.ErrUnsupported.Because("the cluster is at feature level %d, and %s needs level %d: see 'diarchy upgrade status'", now, what, least)
	}
	return nil
}

// CheckDeployed returns an error if a machine is a deployed program that is not listed for the group.
func (v *View) CheckDeployed(group, machine string) error {
	if !service.IsDeployed(machine) || v.State.Program(group, machine) != nil {
		return nil
	}
	return cmp.Or(v.NeedsLevel("a deployed program", level.Deploys), catalogue.NotDeployed(group, machine))
}

// KeepLimits fills in the limits that a spec leaves out from the existing group, as far as those may differ from the
// defaults: an operator may have changed them, and old data has another default for result_bytes.
func (v *View) KeepLimits(spec service.GroupSpec) service.GroupSpec {
	g, l := v.ByName[spec.Name], &spec.Limits
	if g == nil {
		return spec
	}
	l.ResultBytes = cmp.Or(l.ResultBytes, g.Limits.ResultBytes)
	if g.LimitsAt != 0 {
		l.Sessions, l.SessionResultBytes = cmp.Or(l.Sessions, g.Limits.Sessions), cmp.Or(l.SessionResultBytes, g.Limits.SessionResultBytes)
		l.Keys, l.KeySeconds = cmp.Or(l.Keys, g.Limits.Keys), cmp.Or(l.KeySeconds, g.Limits.KeySeconds)
		l.BacklogBytes = cmp.Or(l.BacklogBytes, g.Limits.BacklogBytes)
	}
	return spec
}

// SameNode finds a node of an old catalogue in this cluster: by its id, or else by its
// name. It returns "" if there is no such node.
func (v *View) SameNode(old *catalogue.State, id engine.NodeID) engine.NodeID {
	if v.Nodes[id] != nil {
		return id
	}
	if was := old.Node(id); was != nil {
		if now := v.State.NodeNamed(was.Name); now != nil {
			return now.ID
		}
	}
	return ""
}

// IsPast reports whether a node has left the cluster, or has been replaced.
func (v *View) IsPast(id engine.NodeID) bool {
	return v.State.HasDeparted(id) || v.Nodes[id] != nil && v.Nodes[id].Former != ""
}

// Formed reports whether the view is that of a cluster. It is not until the node has seen a catalogue.
func (v *View) Formed() bool { return v.State.Cluster != (engine.UUID{}) }
