package framework

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// AccessRules implements Service.
func (n *Node) AccessRules() ([]service.Grant, <-chan struct{}) {
	changed := n.views.Changed()
	return n.views.Get().State.Access, changed
}

// KnowsAccessRules implements Service.
func (n *Node) KnowsAccessRules() bool { return !n.views.InDoubt() && n.views.Get().Formed() }

// HasCatalogue implements Service.
func (n *Node) HasCatalogue() bool { return n.views.Get().Formed() }

// clockPoll is how often SetAccess asks for the cluster's time while the node does not know it.
const clockPoll = 50 * time.Millisecond

// SetAccess implements Service.
func (n *Node) SetAccess(ctx context.Context, g service.Grant) error {
	isNew := len(g.Token) > 0 || g.Certificate != ""
	if !isNew && g.Owner != "" {
		return engine.ErrInvalid.Because("only a new token or certificate can take over the sessions of another")
	}
	if !isNew && len(g.Rules) == 0 && g.RateLimit != nil {
		return n.changeAccess(ctx, catalogue.Command{Op: catalogue.OpLimit, Grant: &g}, nil)
	}
	if err := g.Validate(); err != nil {
		return err
	}
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	// Not the system group's time, which stays ahead once a leader's clock was. An existing grant keeps its own.
	now, isKnown := n.Now()
	for ; !isKnown; now, isKnown = n.Now() {
		if !notify.Sleep(ctx, clockPoll) {
			return engine.ErrNoQuorum.Because("this node has not yet compared its clock with the others': nothing was changed; retry")
		}
	}
	g.Since = now.UnixNano()
	return n.changeAccess(ctx, catalogue.Command{Op: catalogue.OpGrant, Grant: &g}, func(s *catalogue.State) error {
		if g.Owner == "" {
			return nil
		}
		old, err := replacedGrant(s.Access, g.Owner)
		g.Owner, g.Since = old.OwnerName(), old.Since
		return err
	})
}

// replacedGrant returns the grant with a name, or else one that has replaced it. So sessions and Grant.Since pass from one
// token to the next through any number of replacements.
func replacedGrant(list []service.Grant, name string) (service.Grant, error) {
	if i := slices.IndexFunc(list, func(g service.Grant) bool { return g.Name == name }); i >= 0 {
		return list[i], nil
	}
	if i := slices.IndexFunc(list, func(g service.Grant) bool { return g.Owner == name }); i >= 0 {
		return list[i], nil
	}
	return service.Grant{}, engine.ErrInvalid.Because("the access to replace does not exist; 'diarchy access list' shows all. " +
		"To get the sessions of one that was removed, add the new one under its name")
}

// RemoveAccess implements Service.
func (n *Node) RemoveAccess(ctx context.Context, name string) error {
	return n.changeAccess(ctx, catalogue.Command{Op: catalogue.OpRevoke, Grant: &service.Grant{Name: name}}, func(s *catalogue.State) error {
		if !slices.ContainsFunc(s.Access, func(g service.Grant) bool { return g.Name == name }) {
			return engine.ErrInvalid.Because("there is no access %q; 'diarchy access list' shows all", name)
		}
		return nil
	})
}

// changeAccess executes a command of the catalogue and waits until this node knows the
// result, and briefly for the others. If check is not nil and returns an error for the current state, changeAccess returns this
// error and does not execute the command.
func (n *Node) changeAccess(ctx context.Context, c catalogue.Command, check func(*catalogue.State) error) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	if err := n.views.Get().NeedsLevel("an access rule", level.AccessRules); err != nil {
		return err
	}
	if c.Grant.Owner != "" || c.Grant.RateLimit != nil {
		if err := n.views.Get().NeedsLevel("a rate limit or the replacement of a token", level.GrantSettings); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(c.Grant.Rules, service.AccessRule.IsNarrow) {
		if err := n.views.Get().NeedsLevel("an access rule for commands, queries and consumers", level.NarrowRights); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(c.Grant.Rules, service.AccessRule.IsForHistory) {
		if err := n.views.Get().NeedsLevel("an access rule for the history", level.HistoryRight); err != nil {
			return err
		}
	}
	if check != nil {
		if err := check(n.views.Get().State); err != nil {
			return err
		}
	}
	if known, err := n.catalogue.Change(ctx, c); err != nil {
		return n.router.ClientError(err)
	} else if !known {
		return engine.ErrMaybe.Because("the change is stored, but this node does not know it yet")
	}
	n.awaitCatalogueElsewhere(ctx)
	return nil
}

// spreadWait is how long a change of the access rules waits for a node that is behind.
const spreadWait = time.Second

// awaitCatalogueElsewhere waits until the other live nodes have this node's catalogue. Otherwise they could reject a token
// that its holder has just received, and clients do not retry that.
func (n *Node) awaitCatalogueElsewhere(ctx context.Context) {
	wait := spreadWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	v := n.views.Get()
	request := &peerpb.CatalogueRequest{Incarnation: v.Incarnation, Number: v.State.Number - 1, WaitNs: int64(wait)}
	var asking sync.WaitGroup
	for _, node := range v.State.Nodes {
		if node.ID == n.cfg.ID || n.gossip.Gone(node.ID) {
			continue
		}
		asking.Go(func() {
			for { // a node without a replica of the system group does not wait, but fails
				_, err := peercalls.Call(ctx, n.peerCalls, node.ID, (*peer.Peer).Catalogue, request)
				if err == nil || !notify.Sleep(ctx, spreadWait/50) {
					return
				}
			}
		})
	}
	asking.Wait()
}
