package replica

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// NextEvents waits for events of this replica's machine (see service.Service.NextEvents).
func (g *Group) NextEvents(ctx context.Context, q service.EventQuery) (service.EventPage, error) {
	pass := g.a.passFor(life.Follower)
	page, err := g.lookout.nextEvents(ctx, q)
	switch refusal := pass.check(); {
	case g.closing.Load():
		return service.EventPage{}, engine.ErrStopped
	case refusal != nil:
		return service.EventPage{}, refusal
	case isEndOf(ctx, err) && page.Position == service.EventPosition{}:
		return page, engine.ErrMachineDown.Because("this replica's machine is starting")
	case isEndOf(ctx, err):
		return page, nil
	}
	return page, err
}

// nextEvents waits for a page. With an error, the page has the position up to which nothing matches.
func (l *lookout) nextEvents(ctx context.Context, q service.EventQuery) (page service.EventPage, err error) {
	progress, group := l.replica.progress, l.replica.cfg.Identity.Name
	page.Position = q.After
	now, err := l.enter(ctx, service.Token{History: q.After.History, Number: q.After.Number})
	if err != nil {
		return page, err
	}
	if err := l.awaitLoaded(ctx); err != nil { // during a replay, the state and perhaps the machine are old
		return page, err
	}
	if !l.replica.emits.Load() {
		return page, engine.ErrUnsupported.Because("the machine of group %q has no events: its Open does not return Capabilities.Events", group)
	}
	if q.After == (service.EventPosition{}) {
		return service.EventPage{Position: progress.PresentEvent()}, nil
	}
	q.After.History = now.History
	page, err = l.replica.events.Next(q, progress.PresentEvent, func(woken <-chan struct{}) error {
		progress.NoteWait()
		return l.await(ctx, woken, nil)
	})
	if errors.Is(err, engine.ErrOtherHistory) {
		err = service.HistoryEnded(group)
	}
	return page, err
}
