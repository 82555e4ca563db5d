package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/server/internal/budget"
)

// tailBytesMax limits the entries buffered for one subscriber. While the buffer is full,
// the framework waits. It ends the subscription if the subscriber stays too slow.
const tailBytesMax = 1 << 20

// tailBuffer collects the commands that the framework delivers one at a time. So one
// message to the client can contain many commands.
type tailBuffer struct {
	mu      sync.Mutex
	tab     *tab
	entries []service.TailEntry
	bytes   int
	leases  []*budget.Lease // the room for the entries
	leased  int             // the sum of the leases
	err     error
	done    bool
	wake    chan struct{} // capacity 1: there is something to send
	room    chan struct{} // capacity 1: there is room again
}

// A tail is a subscription to the commands of a group. While there are no new commands, the server
// sends an empty batch: the first one tailFirst after the start, and then one every tailIdle. So
// the client sees that the subscription works, and the server notices when the client has
// disconnected.
const (
	tailFirst = 200 * time.Millisecond
	tailIdle  = 15 * time.Second
)

// tail subscribes to a group and calls send with batches of entries. During a long silence
// it sometimes calls send with an empty batch. It ends when send fails, the subscription
// ends, or the server stops.
func (s *Server) tail(ctx context.Context, group string, from service.Token, send func([]service.TailEntry) error) error {
	if _, err := s.svc.LocalStatus(group); err != nil {
		if err := tabOf(ctx).weigh(ctx, forwardedTailWeight); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	p := &tailBuffer{tab: tabOf(ctx), wake: make(chan struct{}, 1), room: make(chan struct{}, 1)}
	var wg sync.WaitGroup
	wg.Go(func() {
		err := s.svc.TailFrom(ctx, group, from, func(e service.TailEntry) error { return p.put(ctx, e) })
		p.end(err)
	})
	defer func() { _, leases, _, _ := p.take(); release(leases) }()
	defer wg.Wait()
	defer cancel()
	silent := time.NewTimer(tailFirst)
	defer silent.Stop()
	for {
		idle := false
		select {
		case <-p.wake:
		case <-silent.C:
			idle = true
		case <-s.stopping.Done():
			return errStopping
		case <-ctx.Done():
			return accessEnded(ctx)
		}
		entries, leases, done, err := p.take()
		if len(entries) > 0 || idle {
			err := send(entries)
			if release(leases); err != nil {
				return err
			}
			silent.Reset(tailIdle)
		}
		if done {
			return err
		}
	}
}

func (p *tailBuffer) put(ctx context.Context, e service.TailEntry) error {
	size := len(e.Data) + callBytes // so that the limit works for empty commands too
	var room *budget.Lease
	for {
		p.mu.Lock()
		full := p.bytes > 0 && p.bytes+size > tailBytesMax
		if room != nil { // only take has run since the last look, so the buffer is not full
			p.leases, p.leased = append(p.leases, room), p.leased+room.Amount()
		}
		if !full && p.bytes+size <= p.leased {
			p.bytes += size
			p.entries = append(p.entries, e)
			p.mu.Unlock()
			notify.Poke(p.wake)
			return nil
		}
		p.mu.Unlock()
		if full {
			select {
			case <-p.room:
			case <-ctx.Done():
				return ctx.Err()
			}
		} else if room = p.reserve(ctx, size); room == nil {
			busy := *errNoRoom
			busy.Index = e.Number
			return cmp.Or(ctx.Err(), error(&busy))
		}
	}
}

// reserve returns room for an entry, and often for more, or nil. It does not wait long, because
// meanwhile the entry stays in memory although the group has dropped it.
func (p *tailBuffer) reserve(ctx context.Context, size int) *budget.Lease {
	size = max(size, partBytesMin)
	if room := p.tab.s.pools.answers.Ask(p.tab.holder(""), size, size); p.tab.awaitBriefly(ctx, room) == nil {
		return room
	}
	return nil
}

func release(leases []*budget.Lease) {
	for _, l := range leases {
		l.Release()
	}
}

func (p *tailBuffer) end(err error) {
	p.mu.Lock()
	p.err, p.done = err, true
	p.mu.Unlock()
	notify.Poke(p.wake)
}

func (p *tailBuffer) take() (entries []service.TailEntry, leases []*budget.Lease, done bool, err error) {
	p.mu.Lock()
	entries, p.entries, p.bytes = p.entries, nil, 0
	leases, p.leases, p.leased = p.leases, nil, 0
	done, err = p.done, p.err
	p.mu.Unlock()
	notify.Poke(p.room)
	return entries, leases, done, err
}

// tailLine is one line of getTail's response; the field "data" is in base64.
type tailLine struct {
	Number  uint64      `json:"number"`
	Time    time.Time   `json:"time"`
	Data    []byte      `json:"data"`
	History engine.UUID `json:"history,omitzero"`
}

// getTail streams one JSON object per line.
func (s *Server) getTail(w http.ResponseWriter, r *request) error {
	from, _, err := r.number("from")
	if err != nil {
		return err
	}
	if r.Header.Get(headerLastEvent) != "" {
		last, err := headerNumber(r.Header, headerLastEvent)
		if err != nil {
			return err
		}
		from = last + 1
	}
	seen, err := tokenFrom(r.Header)
	if err != nil {
		return err
	}
	out := newLines(w, r.Request)
	if out.events && from == 0 { // the client needs an id before the first command, or it would miss those between two connections
		if from, err = s.nextNumber(r.Context(), r.group); err != nil {
			return out.end(r.Context(), err)
		}
	}
	err = s.tail(r.Context(), r.group, service.Token{History: seen.History, Number: from}, func(entries []service.TailEntry) error {
		for _, e := range entries {
			out.write(strconv.FormatUint(e.Number, 10), tailLine{Number: e.Number, Time: e.Time.UTC(), Data: e.Data, History: e.History})
			from = e.Number + 1
		}
		if len(entries) == 0 {
			out.write(strconv.FormatUint(from-1, 10), nil)
		}
		return out.flush()
	})
	return out.end(r.Context(), err)
}

// nextNumber returns the number of a group's next command. WaitAfter answers at once, unless the group has no
// command yet: then it uses up its time. So it gets more only if it needs that, to reach another node.
func (s *Server) nextNumber(ctx context.Context, group string) (_ uint64, err error) {
	var now service.Token
	for _, limit := range []time.Duration{time.Millisecond, tailFirst, s.cfg.RequestTimeout} {
		limited, cancel := s.waitContext(ctx, limit)
		now, err = s.svc.WaitAfter(limited, group, service.Token{})
		late := limited.Err() != nil
		if cancel(); err == nil || !late {
			break
		}
	}
	return now.Number + 1, err
}

// lines is a response that never ends by itself: one JSON object per line, or server-sent
// events if the client accepts those. An error after the first line becomes a last line
// {"error": …}.
type lines struct {
	w      http.ResponseWriter
	rc     *http.ResponseController
	events bool
	begun  bool
	out    []byte
}

type errorLine struct {
	Error errorBody `json:"error"`
}

// linesKeptBytes is how much memory a response keeps while it has nothing to send.
const linesKeptBytes = 4 << 10

func newLines(w http.ResponseWriter, r *http.Request) *lines {
	return &lines{w: w, rc: http.NewResponseController(w), events: strings.Contains(r.Header.Get("Accept"), eventStream)}
}

// write adds a line. The id names an event, so that a client can continue after that event.
// With nil for v the line is empty and keeps the connection alive.
func (l *lines) write(id string, v any) {
	if l.events && id != "" {
		l.out = fmt.Appendf(l.out, "id: %s\n", id)
	}
	if v != nil {
		data, _ := json.Marshal(v) // every v has only fields that can be encoded
		if l.events {
			l.out = append(l.out, "data: "...)
		}
		l.out = append(append(l.out, data...), '\n')
	}
	if l.events || v == nil {
		l.out = append(l.out, '\n')
	}
}

func (l *lines) flush() error {
	err := l.send()
	if cap(l.out) > linesKeptBytes {
		l.out = nil
	}
	if err != nil {
		return err
	}
	return l.rc.Flush()
}

// spill passes the text on if there is much. It may end within a line.
func (l *lines) spill() error {
	if len(l.out) < linesKeptBytes {
		return nil
	}
	return l.send()
}

func (l *lines) send() error {
	if !l.begun {
		kind := "application/x-ndjson"
		if l.events {
			kind = eventStream
		}
		l.w.Header().Set("Content-Type", kind)
		l.w.Header().Set("Cache-Control", "no-store")
		l.w.Header().Set("X-Accel-Buffering", "no") // or nginx holds the lines back until its buffer is full
		l.w.WriteHeader(http.StatusOK)
		l.begun = true
	}
	_, err := l.w.Write(l.out)
	l.out = l.out[:0]
	return err
}

// end finishes the response after an error. If lines have been sent already, it reports the
// error in a last line. Otherwise it returns the error, and the caller can still send an error
// status.
func (l *lines) end(ctx context.Context, err error) error {
	if ended := accessEnded(ctx); ended != nil {
		err = ended
	} else if ctx.Err() != nil {
		return nil // the client went away
	}
	if err == nil || !l.begun {
		return err
	}
	return l.fail("", err)
}

// fail sends the last line.
func (l *lines) fail(id string, err error) error {
	if l.events {
		l.out = append(l.out, "event: error\n"...)
	}
	l.write(id, errorLine{bodyOf(engine.AsError(err))})
	return l.send()
}
