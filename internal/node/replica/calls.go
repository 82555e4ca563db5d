package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// AwaitCalls waits on this replica until some of the calls have ended (see service.Service.AwaitCalls).
func (g *Group) AwaitCalls(ctx context.Context, c service.Calls) ([]service.CallEnd, error) {
	if len(c.Numbers) == 0 || len(c.Numbers) > service.CallsMax {
		return nil, engine.ErrInvalid.Because("%d calls: wait for 1 to %d at once", len(c.Numbers), service.CallsMax)
	}
	pass := g.a.passFor(life.Follower)
	ends, err := g.awaitCalls(ctx, &c)
	if refusal := pass.check(); refusal != nil {
		ends, err = nil, refusal
	}
	switch {
	case len(ends) > 0:
		for i := range ends {
			ends[i] = reportLostAnswer(ends[i])
		}
		return ends, nil
	case g.closing.Load():
		return nil, engine.ErrStopped
	case isEndOf(ctx, err):
		return nil, nil
	}
	return nil, err
}

func (g *Group) awaitCalls(ctx context.Context, c *service.Calls) ([]service.CallEnd, error) {
	newest := slices.Max(c.Numbers)
	now, err := g.lookout.enter(ctx, service.Token{History: c.History, Number: newest})
	if err != nil {
		return nil, err
	}
	for history := now.History; ; {
		now, moved := g.a.progress.Watch(func(t service.Token) bool { return t.Number >= newest })
		if now.History != history {
			return nil, service.HistoryEnded(g.cfg.Identity.Name)
		}
		if c.NoWait {
			return g.a.calls.Find(c, now, nil), nil
		}
		woken := make(chan struct{}, 1)
		if ends := g.a.calls.Find(c, now, woken); len(ends) > 0 {
			return ends, nil
		}
		g.a.progress.NoteWait()
		err := g.lookout.await(ctx, woken, moved)
		if g.a.calls.Leave(c, woken); err != nil {
			return nil, err
		}
	}
}

// GiveUp, called on the leader, ends one call (see service.Service.GiveUp).
func (g *Group) GiveUp(ctx context.Context, c service.Calls) (service.CallEnd, error) {
	if len(c.Numbers) != 1 {
		return service.CallEnd{}, engine.ErrInvalid.Because("%d calls: give up one at a time", len(c.Numbers))
	}
	if !g.a.allRead(level.Callers) {
		return service.CallEnd{}, needsCallers("a call")
	}
	pass := g.a.passFor(life.Follower)
	_, number, _, history := g.a.progress.Get()
	ends := g.a.calls.Find(&c, service.Token{History: history, Number: number}, nil)
	if refusal := pass.check(); refusal != nil {
		return service.CallEnd{}, cmp.Or(g.MustLead(), refusal)
	}
	if len(ends) > 0 && ends[0].How != service.Unknown {
		return reportLostAnswer(ends[0]), nil
	}
	body := binary.AppendUvarint(append([]byte{byte(codec.ControlGiveUp)}, c.Session[:]...), c.Numbers[0])
	r, err := g.proposer.control(ctx, codec.AppendOwner(body, c.Owner))
	if err != nil {
		return service.CallEnd{}, err
	}
	ends = append(g.a.calls.Find(&c, r.Token, nil), service.CallEnd{Number: c.Numbers[0], How: service.Unknown, Token: r.Token})
	if refusal := pass.check(); refusal != nil {
		return service.CallEnd{}, engine.ErrMaybe.Because("the call has ended, but another replica must tell how (%v); retry", refusal)
	}
	return reportLostAnswer(ends[0]), nil
}
