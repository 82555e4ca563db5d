package framework

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// Form makes this node a founder of a cluster. Package discovery gets the founders to
// agree, and then each of them calls Form with the same arguments. The parameter "cluster"
// must be ClusterID(nodes). The first SystemReplicas founders, ordered by id, vote in the
// system group. A second call does nothing, unless it names another cluster: that is an
// error.
func (n *Node) Form(ctx context.Context, cluster engine.UUID, nodes []engine.NodeID) error {
	nodes = service.SortedIDs(nodes)
	if !slices.Contains(nodes, n.cfg.ID) {
		return engine.ErrInvalid.Because("node %s is not one of the nodes that form the cluster", n.cfg.ID)
	}
	if want := catalogue.ClusterID(nodes); cluster != want {
		return engine.ErrInvalid.Because("cluster id %s does not belong to these %d nodes (expected %s)", cluster, len(nodes), want)
	}
	return n.adopt(ctx, cluster, nodes[:min(len(nodes), n.cfg.SystemReplicas)], n.levelOfFounders(nodes))
}

// Join makes this node part of an existing cluster. The node registers itself as soon as
// it reaches another node of the cluster (see AwaitRegistered).
func (n *Node) Join(ctx context.Context, cluster engine.UUID) error {
	if cluster == (engine.UUID{}) {
		return engine.ErrInvalid.Because("the id of the cluster to join is missing")
	}
	return n.adopt(ctx, cluster, nil, 0) // the feature level comes with the catalogue
}

// adopt stores the cluster's id, founders and feature level before the node acts in that
// cluster.
func (n *Node) adopt(ctx context.Context, cluster engine.UUID, system []engine.NodeID, toLevel int) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return engine.ErrDeadline
	case n.closing:
		return engine.ErrStopped
	case n.record.Cluster == cluster:
		return nil
	case n.record.Cluster != (engine.UUID{}):
		return engine.ErrConflict.Because("this node belongs to cluster %s and cannot become part of %s: give it another, empty data_dir for that, and keep this one", n.record.Cluster, cluster)
	}
	r := n.record
	r.Cluster, r.System, r.Format = cluster, system, max(r.Format, toLevel)
	if err := n.writeNodeRecord(r); err != nil {
		return err
	}
	n.changed.Raise()
	return nil
}

// writeNodeRecord replaces node.json and the record in memory. The caller holds mu.
func (n *Node) writeNodeRecord(r nodeRecord) error {
	if n.cfg.DataDir != "" {
		if err := writeWithCopy(filepath.Join(n.cfg.DataDir, nodeFile), r); err != nil {
			return err
		}
	}
	n.record = r
	return nil
}

// systemRecord returns this node's replica of the system group, if the node is one of the
// group's first members.
func (n *Node) systemRecord() (groupRecord, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.record.Cluster == (engine.UUID{}) || !slices.Contains(n.record.System, n.cfg.ID) {
		return groupRecord{}, false
	}
	spec := n.systemSpec(len(n.record.System))
	return groupRecord{
		Group: service.GroupInfo{
			GroupSpec: spec, ID: catalogue.SystemGroupID(n.record.Cluster),
			Placed: slices.Clone(n.record.System), System: true,
		},
		Founders: slices.Clone(n.record.System),
	}, true
}

func (n *Node) systemSpec(replicas int) service.GroupSpec {
	s := service.GroupSpec{Name: service.SystemGroup, Engine: n.cfg.SystemEngine, Machine: catalogue.MachineName, Replicas: replicas, Options: n.cfg.SystemOptions}
	return s.WithDefaults()
}

// AwaitRegistered waits until the catalogue has this node. It returns an error when ctx
// ends first, or when the catalogue refuses the node because another node has the same
// name.
func (n *Node) AwaitRegistered(ctx context.Context) error {
	for {
		changed := n.changed.Wait()
		n.mu.Lock()
		err := n.registered
		n.mu.Unlock()
		if err == nil || engine.AsError(err).Code == engine.CodeConflict {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return err
		case <-n.ctx.Done():
			return engine.ErrStopped
		}
	}
}

// setRegistered stores the result of a registration, nil for success. It reports whether
// the result has changed.
func (n *Node) setRegistered(err error) bool {
	n.mu.Lock()
	same := (err == nil) == (n.registered == nil) && (err == nil || err.Error() == n.registered.Error())
	n.registered = err
	n.mu.Unlock()
	if same {
		return false
	}
	if err != nil {
		n.log.Warn("not registered in the catalogue", "err", err)
	}
	n.changed.Raise()
	return true
}

// register enters this node in the catalogue under its name. A node with a new data
// directory may take the name over from the node that it replaces, but never from a node
// that is alive. The parameter "silent" has the time of the first attempt at which the
// name's owner did not answer, or zero.
func (n *Node) register(ctx context.Context, silent *time.Time) {
	v := n.views.get()
	if n.Cluster() == (engine.UUID{}) || v.state.Cluster == (engine.UUID{}) || n.isDrained() {
		return
	}
	self := catalogue.Node{ID: n.cfg.ID, Name: n.cfg.Name, Version: n.cfg.Version}
	if v.state.FeatureLevel() >= level.Zones {
		self.Zone = n.cfg.Zone
	}
	if have := v.nodes[n.cfg.ID]; have != nil && have.Name == self.Name && have.Version == self.Version && have.Zone == self.Zone {
		if n.setRegistered(nil) {
			n.warnOfPredecessors(v)
		}
		return
	}
	takeover := false
	if owner := v.state.NodeNamed(n.cfg.Name); owner != nil && owner.ID != n.cfg.ID {
		if n.isAlive(ctx, owner.ID) {
			*silent = time.Time{}
			n.setRegistered(catalogue.NameTaken(n.cfg.Name, owner.ID))
			return
		}
		if silent.IsZero() {
			*silent = time.Now()
		}
		if time.Since(*silent) < takeoverTicks*n.cfg.Tick {
			return
		}
		takeover = true
	}
	if _, err := n.proposeCatalogue(ctx, catalogue.Command{Op: catalogue.OpRegister, Node: &self, Takeover: takeover, Level: level.Max}, nil); err != nil {
		n.setRegistered(err)
		return
	}
	*silent = time.Time{}
	n.renewView(ctx) // so that reconcile soon finds this node in the catalogue
}

// takeoverTicks is how many ticks the owner of a name must be silent before another node
// may take the name.
const takeoverTicks = 5

// isAlive reports whether gossip lists a node as alive or suspect, or the node answers a call.
func (n *Node) isAlive(ctx context.Context, id engine.NodeID) bool {
	for _, m := range n.members() {
		if m.ID == id && (m.Status == "alive" || m.Status == "suspect") {
			return true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, n.cfg.CallTimeout)
	defer cancel()
	_, err := n.askStatus(ctx, id, nil)
	return err == nil
}

// warnOfPredecessors logs which groups still have this node's predecessor as a member. The
// predecessor is the node whose name this node has taken over. This node cannot vote in its
// predecessor's place, so the log suggests "diarchy group replace". That command works only
// once this node is registered, so do not call warnOfPredecessors earlier.
func (n *Node) warnOfPredecessors(v *catalogueView) {
	for i := range v.state.Nodes {
		old := &v.state.Nodes[i]
		if old.Former != n.cfg.Name {
			continue
		}
		for _, g := range v.state.Groups {
			if slices.Contains(g.Placed, old.ID) {
				n.log.Warn("this node's data directory is new, so the node cannot vote in its predecessor's place: replace the predecessor",
					"group", g.Name, "predecessor", old.ID, "do", "diarchy group replace "+g.Name+" "+n.cfg.Name+" "+n.cfg.Name)
			}
		}
	}
}

// proposeCatalogue executes a catalogue command on the leader of the system group. It
// decodes the answer into the given variable, unless that is nil.
func (n *Node) proposeCatalogue(ctx context.Context, c catalogue.Command, into any) (service.Receipt, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 2*n.cfg.CallTimeout)
		defer cancel()
	}
	for pause := n.cfg.Tick / 16; ; pause = min(2*pause, n.cfg.Tick) {
		r, err := n.tryCatalogue(ctx, c)
		if err == nil {
			return r, catalogue.ReadAnswer(r, into)
		}
		// Catalogue commands are idempotent: a command that may have been executed can be
		// sent again.
		if engine.HappenedOf(err) != engine.Maybe && !mayRetryElsewhere(err) && !peer.IsUnreachable(err) {
			return r, err
		}
		n.sleep(ctx, pause)
		if ctx.Err() != nil {
			return r, err
		}
	}
}

// changeCatalogue executes a catalogue command and waits until this node's copy of the catalogue
// has the change. If ctx ends before that, changeCatalogue returns known = false.
func (n *Node) changeCatalogue(ctx context.Context, c catalogue.Command) (known bool, err error) {
	r, err := n.proposeCatalogue(ctx, c, nil)
	if err != nil {
		return false, err
	}
	return n.awaitView(ctx, func(v *catalogueView) bool { return v.state.Number >= r.Token.Number }), nil
}

func (n *Node) tryCatalogue(ctx context.Context, c catalogue.Command) (service.Receipt, error) {
	t, err := n.target(n.systemID(), service.SystemGroup)
	if err != nil {
		return service.Receipt{}, err
	}
	return n.propose(ctx, t, service.Command{Data: c.Encode()})
}
