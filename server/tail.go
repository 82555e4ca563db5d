package server

import (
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
)

// tailBytesMax limits the entries buffered for one subscriber. While the buffer is full,
// the framework waits. It ends the subscription if the subscriber stays too slow.
const tailBytesMax = 1 << 20

// tailBuffer collects the commands that the framework delivers one at a time. So one
// message to the client can contain many commands.
type tailBuffer struct {
	mu      sync.Mutex
	entries []service.TailEntry
	bytes   int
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
	ctx, cancel := context.WithCancel(ctx)
	p := &tailBuffer{wake: make(chan struct{}, 1), room: make(chan struct{}, 1)}
	var wg sync.WaitGroup
	wg.Go(func() {
		err := s.follow.TailFrom(ctx, group, from, func(e service.TailEntry) error { return p.put(ctx, e) })
		p.end(err)
	})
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
		case <-s.stop:
			return errStopping
		case <-ctx.Done():
			return accessEnded(ctx)
		}
		entries, done, err := p.take()
		if len(entries) > 0 || idle {
			if err := send(entries); err != nil {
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
	for {
		p.mu.Lock()
		if p.bytes == 0 || p.bytes+len(e.Data) <= tailBytesMax {
			// Each command also counts about 32 bytes for its header, so that the limit works for
			// empty commands too.
			p.bytes += len(e.Data) + 32
			p.entries = append(p.entries, e)
			p.mu.Unlock()
			notify(p.wake)
			return nil
		}
		p.mu.Unlock()
		select {
		case <-p.room:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (p *tailBuffer) end(err error) {
	p.mu.Lock()
	p.err, p.done = err, true
	p.mu.Unlock()
	notify(p.wake)
}

func (p *tailBuffer) take() (entries []service.TailEntry, done bool, err error) {
	p.mu.Lock()
	entries, p.entries, p.bytes = p.entries, nil, 0
	done, err = p.done, p.err
	p.mu.Unlock()
	notify(p.room)
	return entries, done, err
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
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
	if _, given := r.query["from"]; !given && r.Header.Get("Last-Event-ID") != "" {
		last, err := headerNumber(r.Header, "Last-Event-ID")
		if err != nil {
			return err
		}
		from = last + 1
	}
	seen, err := tokenFrom(r.Header)
	if err != nil {
		return err
	}
	out := newLines(w, r)
	err = s.tail(r.Context(), r.group, service.Token{History: seen.History, Number: from}, func(entries []service.TailEntry) error {
		for _, e := range entries {
			out.write(strconv.FormatUint(e.Number, 10), tailLine{Number: e.Number, Time: e.Time.UTC(), Data: e.Data, History: e.History})
		}
		if len(entries) == 0 {
			out.write("", nil)
		}
		return out.flush()
	})
	return out.end(r.Context(), err)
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

func newLines(w http.ResponseWriter, r *request) *lines {
	return &lines{w: w, rc: http.NewResponseController(w), events: strings.Contains(r.Header.Get("Accept"), "text/event-stream")}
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
	if !l.begun {
		kind := "application/x-ndjson"
		if l.events {
			kind = "text/event-stream"
		}
		l.w.Header().Set("Content-Type", kind)
		l.w.Header().Set("Cache-Control", "no-store")
		l.w.WriteHeader(http.StatusOK)
		l.begun = true
	}
	_, err := l.w.Write(l.out)
	if l.out = l.out[:0]; err != nil {
		return err
	}
	return l.rc.Flush()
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
	if l.events {
		l.out = append(l.out, "event: error\n"...)
	}
	l.write("", map[string]errorBody{"error": bodyOf(engine.AsError(err))})
	_, werr := l.w.Write(l.out)
	return werr
}
