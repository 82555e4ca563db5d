package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.Access = (*Node)(nil)

// AccessRules implements service.Access.
func (n *Node) AccessRules() ([]service.Grant, <-chan struct{}) {
	changed := n.views.Changed()
	return n.views.Get().State.Access, changed
}

// SetAccess implements service.Access.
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
	return n.changeAccess(ctx, catalogue.Command{Op: catalogue.OpGrant, Grant: &g}, func(s *catalogue.State) (err error) {
		if g.Owner != "" {
			g.Owner, err = ownerBehind(s.Access, g.Owner)
		}
		return err
	})
}

// ownerBehind returns the name under which the sessions of a grant are kept. So they pass from one
// token to the next through any number of replacements.
func ownerBehind(list []service.Grant, name string) (string, error) {
	if i := slices.IndexFunc(list, func(g service.Grant) bool { return g.Name == name }); i >= 0 {
		return list[i].OwnerName(), nil
	}
	if slices.ContainsFunc(list, func(g service.Grant) bool { return g.Owner == name }) {
		return name, nil
	}
	return "", engine.ErrInvalid.Because("the access to replace does not exist; 'diarchy access list' shows all. " +
		"To get the sessions of one that was removed, add the new one under its name")
}

// RemoveAccess implements service.Access.
func (n *Node) RemoveAccess(ctx context.Context, name string) error {
	return n.changeAccess(ctx, catalogue.Command{Op: catalogue.OpRevoke, Grant: &service.Grant{Name: name}}, func(s *catalogue.State) error {
		if !slices.ContainsFunc(s.Access, func(g service.Grant) bool { return g.Name == name }) {
			return engine.ErrInvalid.Because("there is no access %q; 'diarchy access list' shows all", name)
		}
		return nil
	})
}

// changeAccess executes a command of the catalogue and waits until this node knows the
// result. If check is not nil and returns an error for the current state, changeAccess returns this
// error and does not execute the command.
func (n *Node) changeAccess(ctx context.Context, c catalogue.Command, check func(*catalogue.State) error) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	if err := n.views.Get().NeedsLevel("access rules", level.AccessRules); err != nil {
		return err
	}
	if c.Grant.Owner != "" || c.Grant.RateLimit != nil {
		if err := n.views.Get().NeedsLevel("rate limits and replacements of tokens", level.GrantSettings); err != nil {
			return err
		}
	}
	if check != nil {
		if err := check(n.views.Get().State); err != nil {
			return err
		}
	}
	if known, err := n.catalogue.change(ctx, c); err != nil {
		return n.router.clientError(err)
	} else if !known {
		return engine.ErrMaybe.Because("the change is stored, but this node does not know it yet")
	}
	return nil
}
