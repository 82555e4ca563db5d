package discovery

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/memberlist"
)

// leaveTimeout limits Leave and ForceLeave if their context has no earlier deadline.
const leaveTimeout = 5 * time.Second

var errClosed = engine.ErrStopped.Because("the gossip pool is closed")

// sendDepartureTo is how many members get a departure message over TCP. The others learn of
// the departure by gossip.
const sendDepartureTo = 8

// Leave announces that this node leaves, so that other nodes list this one as left and
// not as failed. The pool keeps running until Close. An error means that other nodes
// may not have received the announcement.
func (p *Pool) Leave(ctx context.Context) error {
	p.leave.Lock()
	defer p.leave.Unlock()
	if p.closed {
		return errClosed
	}
	if p.left {
		return nil
	}
	p.left = true
	p.stopSearch()
	h := p.members
	h.mu.Lock()
	h.leaving = true
	d := departure{ID: h.self.meta.ID, Run: h.self.meta.Run, At: h.now().Unix()}
	h.mu.Unlock()
	h.addDeparture(d)
	h.broadcastDeparture(d)
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	told := p.sendDeparture(ctx, d)
	deadline, _ := ctx.Deadline()
	err := p.list.Load().Leave(max(time.Until(deadline), time.Millisecond))
	if err = errors.Join(told, err); err != nil {
		return engine.ErrMaybe.Because("leave: other members may list this node as failed instead of left: %v", err)
	}
	return nil
}

// sendDeparture sends a departure to a few members over TCP. It fails if there are
// members but none could be reached.
func (p *Pool) sendDeparture(ctx context.Context, d departure) error {
	h := p.members
	h.mu.Lock()
	msg := encodeDeparture(h.self.meta.Cluster, d)
	h.mu.Unlock()
	var to []*memberlist.Node
	for _, n := range p.list.Load().Members() {
		if n.Name != p.cfg.Name && len(to) < sendDepartureTo {
			to = append(to, n)
		}
	}
	results := make(chan error, len(to))
	for _, n := range to {
		if !p.tasks.run(func() { results <- p.list.Load().SendReliable(n, msg) }) {
			return errClosed
		}
	}
	var errs []error
	for range to {
		select {
		case err := <-results:
			if err == nil {
				continue
			}
			errs = append(errs, err)
		case <-ctx.Done():
			errs = append(errs, ctx.Err())
		}
	}
	if len(errs) < len(to) || len(to) == 0 {
		return nil
	}
	return errors.Join(errs...)
}

// ForceLeave makes all nodes list a failed node as left, so that they stop searching for
// it and later remove it. The argument is the node's name or id. ForceLeave returns an
// error if the node is alive, and does nothing if the node has already left. The node
// can join again when it is restarted.
func (p *Pool) ForceLeave(ctx context.Context, node string) error {
	h := p.members
	h.mu.Lock()
	r := h.find(node)
	self := r != nil && r.name == h.self.name
	h.mu.Unlock()
	switch {
	case r == nil:
		return engine.ErrNoSuchNode.Because("no member %q is known here; see 'diarchy members'", node)
	case self:
		return engine.ErrConflict.Because("%s is this node: use leave", node)
	case r.status == Left:
		return nil
	case r.status == Alive:
		return engine.ErrConflict.Because("%s at %s is alive: stop it, or use leave on that node; a stopped node is listed as failed after a few seconds", r.name, r.addr)
	}
	d := departure{ID: r.meta.ID, Run: r.meta.Run, At: h.now().Unix()}
	h.addDeparture(d)
	h.broadcastDeparture(d)
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := p.sendDeparture(ctx, d); err != nil {
		return engine.ErrMaybe.Because("force-leave is recorded on this node and will spread by gossip, but no other member could be reached directly: %v", err)
	}
	return nil
}

// find returns a record by name or id, preferring the record of a live node. The caller
// holds mu.
func (h *memberTable) find(node string) *record {
	if r := h.byName[node]; r != nil {
		return r
	}
	id, err := engine.ParseUUID(node)
	if err != nil {
		return nil
	}
	var found *record
	for _, r := range h.byName {
		if r.meta.ID == id && (found == nil || r.status < found.status) {
			found = r
		}
	}
	return found
}
