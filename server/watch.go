package server

import (
	"bytes"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/kvwatch"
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
	for _, other := range []string{"after", "limit", "index", "changed", "wait", "timeout", "consistency", "no_forward"} {
		if r.query.Has(other) {
			return engine.ErrInvalid.Because("?watch does not support ?%s", other)
		}
	}
	keysOnly, err := r.flag("keys_only")
	if err != nil {
		return err
	}
	watch, after, err := kvwatch.Open(r.query.Get("prefix"), keysOnly, r.resumeAt("from"))
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	if err := s.checkWait(r, watch.Query()); err != nil {
		return err
	}
	if err := tabOf(r.Context()).park(); err != nil {
		return err
	}
	out := newLines(w, r.Request)
	source := &watchSource{s: s, group: r.group, timeout: s.cfg.RequestTimeout, last: service.Token{Number: kvwatch.StartsAfter(after)}}
	source.since = r.who.since(r.group, watch.Prefix())
	err = source.run(r.Context(), watch, func(step kvwatch.Step) error {
		if len(step.Changes) == 0 {
			return nil
		}
		for _, c := range step.Changes {
			if err := out.writeChange(c, keysOnly); err != nil {
				return err
			}
		}
		return out.flush()
	})
	return out.end(r.Context(), r.who.errorFor(r.group, watchError(err)))
}

// writeChange adds a line. It passes the text on in pieces, so a client that does not read holds no copy
// of a long value.
func (l *lines) writeChange(c kv.Change, keysOnly bool) error {
	line := watchLine{}
	if c.Position != (kv.Position{}) {
		line.Position = c.Position.String()
	}
	value := c.Item.Value
	if c.Item.Value = nil; c.Kind != kv.Progress {
		item := listItemOf(c.Item, keysOnly || c.Removed())
		line.Change, line.listItem = c.Kind.String(), &item
	} else if l.events { // send an event id without data: clients remember the id and see no event
		l.write(line.Position, nil)
		return nil
	}
	if l.write(line.Position, line); len(value) > 0 {
		const field = `"value":"` // no key looks like this, because its quotes are escaped
		at := bytes.LastIndex(l.out, []byte(field)) + len(field)
		rest := string(l.out[at:])
		l.out = l.out[:at]
		for piece := range slices.Chunk(value, 3<<10) { // a multiple of 3 needs no padding
			if err := l.spill(); err != nil {
				return err
			}
			l.out = base64.StdEncoding.AppendEncode(l.out, piece)
		}
		l.out = append(l.out, rest...)
	}
	return l.spill()
}

// watchError adds advice to a watch's error: how the client can continue.
func watchError(err error) error {
	switch {
	case errors.Is(err, kv.ErrCompacted):
		return engine.ErrCompacted.Because("%s: watch without ?from, which first returns all items that exist", err)
	case errors.Is(err, kv.ErrOtherHistory):
		return engine.ErrOtherHistory.Because("%s: watch without ?from, which first returns all items that exist", err)
	case errors.Is(err, kvwatch.ErrNoWatch), errors.Is(err, kvwatch.ErrNoBound):
		return engine.ErrUnsupported.Because("%s", err)
	}
	return err
}
