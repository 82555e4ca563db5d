package server

import (
	"context"
	"errors"
	"net/http"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/kvwatch"
)

// watchLine is one line of watchKeys' response. A line that has only a position keeps the
// connection alive, and says that all changes before this position were sent.
type watchLine struct {
	Change string `json:"change,omitempty"`
	*listItem
	Position string `json:"position,omitempty"`
}

// watchKeys streams the items whose keys begin with a prefix, and then every later change of
// such keys.
func (s *Server) watchKeys(w http.ResponseWriter, r *request) error {
	for _, other := range []string{"after", "limit", "index", "wait", "timeout", "consistency", "no_forward"} {
		if r.query.Has(other) {
			return engine.ErrInvalid.Because("?watch does not support ?%s", other)
		}
	}
	keysOnly, err := r.flag("keys_only")
	if err != nil {
		return err
	}
	prefix, from := r.query.Get("prefix"), r.query.Get("from")
	if from == "" {
		from = r.Header.Get("Last-Event-ID")
	}
	watch, after := kv.NewWatch(prefix, keysOnly), kv.Position{}
	if from != "" {
		if after, err = kv.ParsePosition(from); err != nil {
			return engine.ErrInvalid.Because("%s", err)
		}
		watch = kv.ContinueWatch(prefix, keysOnly, after)
	}
	q := watch.Query()
	if err := kv.CheckQuery(q); err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	ctx, cancel := s.waitContext(r.Context(), s.cfg.RequestTimeout)
	defer cancel()
	if err := s.requireKV(ctx, r.group); err != nil {
		return err
	}
	if err := s.checkData(ctx, r.who, reader, r.group, q); err != nil {
		return err
	}
	out := newLines(w, r)
	source := &watchSource{s: s, group: r.group, last: service.Token{Number: kvwatch.StartsAfter(after)}}
	err = kvwatch.Run(r.Context(), watch, source, func(changes []kv.Change) error {
		for _, c := range changes {
			out.writeChange(c, keysOnly)
		}
		return out.flush()
	})
	return out.end(r.Context(), watchError(err))
}

func (l *lines) writeChange(c kv.Change, keysOnly bool) {
	line := watchLine{}
	if c.Position != (kv.Position{}) {
		line.Position = c.Position.String()
	}
	if c.Kind != kv.Progress {
		item := listItemOf(c.Item, keysOnly || c.Removed())
		line.Change, line.listItem = c.Kind.String(), &item
	} else if l.events { // send an event id without data: clients remember the id and see no event
		l.write(line.Position, nil)
		return
	}
	l.write(line.Position, line)
}

// watchError adds advice to a watch's error: how the client can continue.
func watchError(err error) error {
	switch {
	case errors.Is(err, kv.ErrCompacted):
		return engine.ErrCompacted.Because("%s: watch without ?from, which first returns all items that exist", err)
	case errors.Is(err, kv.ErrOtherHistory):
		return engine.ErrOtherHistory.Because("%s: watch without ?from, which first returns all items that exist", err)
	case errors.Is(err, kvwatch.ErrNoWatch):
		return engine.ErrUnsupported.Because("%s", err)
	}
	return err
}

// watchSource lets a watch read from this node's replica, or from any other replica if this
// node has none.
type watchSource struct {
	s     *Server
	group string
	last  service.Token // the newest state that this watch has heard of
}

// Ask implements kvwatch.Source.
func (w *watchSource) Ask(ctx context.Context, q []byte, fresh bool) ([]byte, [16]byte, error) {
	if w.s.isStopping() {
		return nil, [16]byte{}, errStopping
	}
	ctx, cancel := w.s.waitContext(ctx, w.s.cfg.RequestTimeout)
	defer cancel()
	query := service.ReadQuery{Data: q, Consistency: service.Stale, After: w.last}
	if fresh {
		query.Consistency = service.Linearizable
	}
	a, err := w.s.query(ctx, w.group, query)
	if err != nil && !fresh && engine.AsError(err).Code != pb.CodeOtherHistory { // another replica may be able to answer
		query.Consistency = service.Linearizable
		a, err = w.s.query(ctx, w.group, query)
	}
	if errors.Is(err, engine.ErrOtherHistory) {
		err = kv.ErrOtherHistory
	}
	if err == nil {
		w.last = a.Token
	}
	return a.Value, a.Token.History, err
}

// Wait implements kvwatch.Source.
func (w *watchSource) Wait(ctx context.Context) error {
	tabOf(ctx).forgetAnswer()
	until, _ := ctx.Deadline()
	ctx, cancel := w.s.waitContext(ctx, time.Until(until))
	defer cancel()
	now, err := w.s.follow.WaitAfter(ctx, w.group, w.last)
	if errors.Is(err, engine.ErrOtherHistory) {
		return kv.ErrOtherHistory
	}
	if err == nil {
		w.last.Number = max(w.last.Number, now.Number) // so that the next Ask gets no older state, even if another replica answers it
	}
	return err
}
