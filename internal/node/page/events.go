package page

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"time"
)

// ErrCrowded is returned by Events when Config.ViewersMax viewers already get live updates.
var ErrCrowded = errors.New("too many viewers get live updates of this page; reload it to see current figures")

// writeTimeout is how long a viewer may take to receive one update. A slower viewer is
// disconnected.
const writeTimeout = 10 * time.Second

// Events sends live updates as server-sent events until the browser disconnects. Each
// update has a "part" event for every changed element, with its id and its new content,
// and then one "time" event. The request has the same query as that of Whole. An update is drawn
// when the one before it has been sent, so nothing piles up for a slow viewer.
func (p *Page) Events(w http.ResponseWriter, r *http.Request) error {
	v, err := p.join()
	if err != nil {
		return err
	}
	defer p.leave(v)
	q := p.queryOf(r)
	k, err := p.present(r.Context(), q)
	if err != nil {
		return err
	}
	h := w.Header()
	Guard(h)
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no")
	control := http.NewResponseController(w)
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }() // the connection may serve further requests
	tick := time.NewTicker(drawEvery)
	defer tick.Stop()
	sent := map[string]template.HTML{}
	for inspected := new(inspection); ; {
		view := p.newView(k, q, time.Now())
		p.inspect(r.Context(), view, q, inspected)
		events, err := p.events(view, sent)
		if err != nil {
			p.cfg.Logger.Error("status page: rendering failed", "err", err)
		}
		_ = control.SetWriteDeadline(time.Now().Add(writeTimeout)) // if unsupported, the server's own limit applies
		if _, err := w.Write(events); err != nil || control.Flush() != nil {
			return nil //nolint:nilerr // the viewer disconnected or is too slow
		}
		select {
		case <-tick.C:
		case <-v:
		case <-r.Context().Done():
			return nil
		case <-p.ctx.Done():
			return nil
		}
	}
}

func (p *Page) join() (chan struct{}, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.viewers) >= p.cfg.ViewersMax {
		return nil, ErrCrowded
	}
	v := make(chan struct{}, 1)
	p.viewers[v] = struct{}{}
	return v, nil
}

func (p *Page) leave(v chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.viewers, v)
	p.lastViewed = time.Now()
}

// events encodes the parts that differ from those in "sent", and updates this map.
func (p *Page) events(v *view, sent map[string]template.HTML) (out []byte, err error) {
	parts, err := p.draw(v)
	if err != nil {
		return nil, err
	}
	for _, part := range parts {
		if old, ok := sent[part.ID]; !ok || old != part.HTML {
			sent[part.ID] = part.HTML
			out = appendEvent(out, "part", part)
		}
	}
	return appendEvent(out, "time", map[string]string{"clock": v.Clock, "title": v.Title, "old": v.Old}), nil
}

func appendEvent(out []byte, name string, data any) []byte {
	b := bytes.NewBuffer(fmt.Appendf(out, "event: %s\ndata: ", name))
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	_ = e.Encode(data) // cannot fail for strings
	return append(b.Bytes(), '\n')
}
