package metadata

import (
	"context"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

const viewWait = 20 * time.Second

// Follow asks other nodes for newer catalogues while this node's replica of the
// system group hears from no leader, or does not exist. Otherwise that replica's machine
// provides the newest catalogue.
func (cc *Client) Follow(ctx context.Context) {
	backoff := notify.Backoff{Min: cc.cfg.Tick / 4, Max: 4 * cc.cfg.Tick}
	for ctx.Err() == nil {
		if cc.cfg.Replicas.SystemIsLive() && cc.cfg.Replicas.SystemIncarnation() > cc.cfg.Views.Get().Incarnation {
			cc.Renew(ctx) // see view.Latest.OfferApplied
			notify.Sleep(ctx, cc.cfg.Tick/4)
			continue
		}
		if cc.cfg.Identity.Cluster() == (engine.UUID{}) || cc.cfg.Replicas.SystemIsLive() {
			notify.Sleep(ctx, cc.cfg.Tick)
			continue
		}
		heard := false
		for _, id := range cc.sources() {
			if ctx.Err() != nil {
				return
			}
			if cc.cfg.Replicas.SystemIsLive() || cc.ask(ctx, id, cc.waitLimit()) { // each node of a lost site would take its time
				heard = true
				break
			}
		}
		if heard {
			backoff.Reset()
			continue
		}
		notify.Sleep(ctx, backoff.Next())
	}
}

// waitLimit is how long another node may take to respond to a request for a newer
// catalogue. That node responds as soon as it has a newer catalogue, or when this time is
// over. The time is short if this node has a replica of the system group, because that
// replica may soon work again.
func (cc *Client) waitLimit() time.Duration {
	if cc.cfg.Replicas.Get(cc.cfg.Identity.SystemID()) != nil {
		return 2 * cc.cfg.Tick
	}
	return viewWait
}

// sources lists the nodes to ask for the catalogue. First come the members of the system group, and the
// nodes that know of a recovery without this one. A node that has left is not asked: it may have made a catalogue of its own.
func (cc *Client) sources() []engine.NodeID {
	var ids []engine.NodeID
	v := cc.cfg.Views.Get()
	if sys := v.ByID[cc.cfg.Identity.SystemID()]; sys != nil {
		ids = append(ids, sys.Placed...)
	} else {
		ids = cc.cfg.Identity.Founders()
	}
	for _, r := range cc.cfg.Replicas.All().ByID {
		if id := r.RecoveryWitness(); id != "" && !slices.Contains(ids, id) {
			ids = append(slices.Clip(ids), id)
		}
	}
	first := len(ids)
	for _, m := range cc.cfg.Gossip.Members() {
		if m.Cluster == cc.cfg.Identity.Cluster() && !slices.Contains(ids, m.ID) && !v.IsPast(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	// Begin with another node each time, so that a node that hangs is not always asked
	// first.
	if cc.turn++; first > 1 {
		turn := cc.turn % first
		ids = slices.Concat(ids[turn:first], ids[:turn], ids[first:])
	}
	return cc.cfg.Gossip.PresentFirst(ids)
}

// ask fetches a newer catalogue from one node and reports whether the node
// responded.
func (cc *Client) ask(ctx context.Context, id engine.NodeID, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, wait+cc.cfg.CallTimeout)
	defer cancel()
	ctx, end := peer.WaitUnless(ctx, func() bool { return cc.cfg.Gossip.Gone(id) })
	defer end()
	have := cc.cfg.Views.Get()
	reply, err := peercalls.Call(ctx, cc.cfg.Others, id, (*peer.Peer).Catalogue, &peerpb.CatalogueRequest{Incarnation: have.Incarnation, Number: have.State.Number, WaitNs: int64(wait)})
	if err != nil {
		return false
	}
	if len(reply.State) == 0 {
		return true
	}
	s, err := readCatalogue(reply.State, id, cc.cfg.Identity.Cluster())
	if err != nil {
		cc.cfg.Log.Warn("ignored a catalogue from another node", "from", id, "err", err)
		return false
	}
	cc.cfg.Views.Offer(reply.Incarnation, s)
	return true
}

// readCatalogue decodes a catalogue that another node has sent. The sender must be
// registered in the catalogue that it sends. A node that is not registered may run a
// release that is too old for the cluster. Such a release drops the fields that it does not
// know, so its catalogue may be incomplete.
func readCatalogue(b []byte, from engine.NodeID, cluster engine.UUID) (*catalogue.State, error) {
	s, err := catalogue.Decode(b)
	switch {
	case err != nil:
		return nil, err
	case s.Cluster != (engine.UUID{}) && s.Cluster != cluster:
		return nil, engine.ErrConflict.Because("it is of another cluster, %s", s.Cluster)
	case len(s.Nodes) > 0 && s.Node(from) == nil:
		return nil, engine.ErrConflict.Because("the node is not registered in it")
	}
	return s, nil
}
