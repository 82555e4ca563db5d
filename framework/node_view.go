package framework

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/internal/files/durable"
	"github.com/diarchy/diarchy/internal/notify"
)

// catalogueView is the catalogue as this node knows it. It may be out of date, and it is
// never modified. Views are ordered by the system group's incarnation first and by
// catalogue number second: after a recovery that lost commands, a newer view may have a
// lower number.
type catalogueView struct {
	incarnation uint32
	state       *catalogue.State
	byID        map[engine.UUID]*catalogue.Group
	byName      map[string]*catalogue.Group
	nodes       map[engine.NodeID]*catalogue.Node
}

func newCatalogueView(incarnation uint32, s *catalogue.State) *catalogueView {
	v := &catalogueView{
		incarnation: incarnation, state: s, byID: map[engine.UUID]*catalogue.Group{},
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
func (v *catalogueView) nodeName(id engine.NodeID) string {
	if n := v.nodes[id]; n != nil {
		return n.Name
	}
	return string(id)
}

// views holds the newest view. Its method get takes no lock.
type views struct {
	now     atomic.Pointer[catalogueView]
	mu      sync.Mutex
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
func (vs *views) offer(incarnation uint32, s *catalogue.State) bool {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if have := vs.get(); incarnation < have.incarnation || incarnation == have.incarnation && s.Number <= have.state.Number {
		return false
	}
	vs.now.Store(newCatalogueView(incarnation, s))
	vs.changed.Raise()
	return true
}

// awaitView waits until the given function returns true for the newest view. It returns
// false if ctx or the node ends first.
func (n *Node) awaitView(ctx context.Context, want func(*catalogueView) bool) bool {
	for {
		changed := n.views.wait()
		if want(n.views.get()) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-n.ctx.Done():
			return false
		}
	}
}

// viewRecord is the content of catalogue.json.
type viewRecord struct {
	Format      int    `json:"format"`
	Incarnation uint32 `json:"incarnation"`
	// Hosted: when this file was written, each replica that State places on this node had a
	// group.json. If a replica's group.json is missing now, the replica has lost its data
	// and must not start empty.
	Hosted bool            `json:"hosted,omitempty"`
	State  json.RawMessage `json:"state"`
}

// loadView reads the catalogue stored on disk. It is only a cache, so an unreadable file
// counts as a missing one. The result is the value of viewRecord.Hosted.
func (n *Node) loadView() (hosted bool) {
	var r viewRecord
	if err := durable.ReadJSON(filepath.Join(n.cfg.DataDir, catalogueFile), &r); err != nil || r.Format != dirFormat {
		return false
	}
	s, err := catalogue.Decode(r.State)
	if err != nil || s.Cluster != (engine.UUID{}) && s.Cluster != n.Cluster() {
		n.log.Warn("the stored catalogue cannot be used", "err", err)
		return false
	}
	n.views.offer(r.Incarnation, s)
	return r.Hosted
}

func (n *Node) storeView(v *catalogueView) error {
	if n.cfg.DataDir == "" {
		return nil
	}
	b, err := json.Marshal(v.state)
	if err != nil {
		return fmt.Errorf("encode the catalogue: %w", err)
	}
	return durable.WriteJSON(filepath.Join(n.cfg.DataDir, catalogueFile), viewRecord{Format: dirFormat, Incarnation: v.incarnation, Hosted: true, State: b})
}

const viewWait = 20 * time.Second

// followCatalogue asks other nodes for newer catalogues while this node's replica of the
// system group hears from no leader, or does not exist. Otherwise that replica's machine
// provides the newest catalogue.
func (n *Node) followCatalogue(ctx context.Context) {
	pause := n.cfg.Tick / 4
	for ctx.Err() == nil {
		if n.Cluster() == (engine.UUID{}) || n.systemIsLive() {
			n.sleep(ctx, n.cfg.Tick)
			continue
		}
		heard := false
		for _, id := range n.catalogueSources() {
			if ctx.Err() != nil {
				return
			}
			if n.askCatalogue(ctx, id, n.catalogueWait()) {
				heard = true
				break
			}
		}
		if heard {
			pause = n.cfg.Tick / 4
			continue
		}
		n.sleep(ctx, pause)
		pause = min(2*pause, 4*n.cfg.Tick)
	}
}

// catalogueWait is how long another node may take to answer a request for a newer
// catalogue. That node answers as soon as it has a newer catalogue, or when this time is
// over. The time is short if this node has a replica of the system group, because that
// replica may soon work again.
func (n *Node) catalogueWait() time.Duration {
	if n.replica(n.systemID()) != nil {
		return 2 * n.cfg.Tick
	}
	return viewWait
}

// systemIsLive reports whether this node's replica of the system group hears from a
// leader.
func (n *Node) systemIsLive() bool {
	r := n.replica(n.systemID())
	if r == nil {
		return false
	}
	g, err := r.running()
	if err != nil {
		return false
	}
	s := g.EngineStatus()
	_, member := s.Membership.Find(n.cfg.ID)
	return s.Leader != "" && s.Err == nil && member
}

// catalogueSources lists the nodes to ask for the catalogue, members of the system group
// first.
func (n *Node) catalogueSources() []engine.NodeID {
	var ids []engine.NodeID
	if sys := n.views.get().byID[n.systemID()]; sys != nil {
		ids = append(ids, sys.Placed...)
	} else {
		n.mu.Lock()
		ids = append(ids, n.record.System...)
		n.mu.Unlock()
	}
	first := len(ids)
	for _, m := range n.members() {
		if m.Cluster == n.Cluster() && !slices.Contains(ids, m.ID) {
			ids = append(ids, m.ID)
		}
	}
	// Begin with another node each time, so that a node that hangs is not always asked
	// first.
	if turn := int(n.viewTurn.Add(1)); first > 1 {
		turn %= first
		ids = slices.Concat(ids[turn:first], ids[:turn], ids[first:])
	}
	return n.presentFirst(ids)
}

// askCatalogue fetches a newer catalogue from one node and reports whether the node
// answered.
func (n *Node) askCatalogue(ctx context.Context, id engine.NodeID, wait time.Duration) bool {
	p, err := n.peers.Get(id)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, wait+n.cfg.CallTimeout)
	defer cancel()
	ctx, end := peer.WaitUnless(ctx, func() bool { return n.gone(id) })
	defer end()
	have := n.views.get()
	reply, err := p.Catalogue(ctx, &peerpb.CatalogueRequest{Incarnation: have.incarnation, Number: have.state.Number, WaitNs: int64(wait)})
	if err != nil {
		return false
	}
	if len(reply.State) == 0 {
		return true
	}
	s, err := n.readCatalogue(reply.State, id)
	if err != nil {
		n.log.Warn("ignored a catalogue from another node", "from", id, "err", err)
		return false
	}
	n.views.offer(reply.Incarnation, s)
	return true
}

// readCatalogue decodes a catalogue that another node has sent. The sender must be
// registered in the catalogue that it sends. A node that is not registered may run a
// release that is too old for the cluster. Such a release drops the fields that it does not
// know, so its catalogue may be incomplete.
func (n *Node) readCatalogue(b []byte, from engine.NodeID) (*catalogue.State, error) {
	s, err := catalogue.Decode(b)
	switch {
	case err != nil:
		return nil, err
	case s.Cluster != (engine.UUID{}) && s.Cluster != n.Cluster():
		return nil, engine.ErrConflict.Because("it is of another cluster, %s", s.Cluster)
	case len(s.Nodes) > 0 && s.Node(from) == nil:
		return nil, engine.ErrConflict.Because("the node is not registered in it")
	}
	return s, nil
}

func (n *Node) sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
