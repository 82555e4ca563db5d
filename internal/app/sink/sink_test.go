package sink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/protocol/consuming"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// The secret of the test vector of Standard Webhooks.
const publishedSecret = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

func TestSignatureIsThePublishedOne(t *testing.T) {
	w, err := NewWebhook("https://hook.test", []string{"whsec_" + publishedSecret, publishedSecret}, nil)
	if err != nil {
		t.Fatal(err)
	}
	const want = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
	if got := w.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`)); got != want+" "+want {
		t.Error(got)
	}
}

func TestWebhookRefusesWeakSettings(t *testing.T) {
	for _, settings := range [][]string{{"https://hook.test"}, {"https://hook.test", "c2hvcnQ="}, {"hook.test", publishedSecret}, {"http://:80", publishedSecret}} {
		if _, err := NewWebhook(settings[0], settings[1:], nil); err == nil {
			t.Errorf("%q was accepted", settings)
		}
	}
}

func TestAnyEventIsOneLineOfJSON(t *testing.T) {
	for want, e := range map[string]consuming.Event{
		`"data":{"n":9007199254740993}}`: {Data: []byte("{\n\"n\": 9007199254740993}")},
		`"data_base64":"ew=="}`:          {Data: []byte("{")},
		`"data_base64":"Iv8i"}`:          {Data: []byte("\"\xff\"")},
		`"type_base64":"/w=="`:           {Topic: "\xff"},
		`Z","oversized":true}`:           {Oversized: true},
	} {
		if got := string(encode(e)); !strings.Contains(got, want) {
			t.Errorf("%s lacks %s", got, want)
		}
	}
}

func TestPausesAreBounded(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"": 0, "-1": 0, "soon": 0, "7": 7 * time.Second, "99999999999999": retryAfterMax, "Thu, 01 Jan 1970 00:01:00 GMT": time.Minute,
	} {
		if got := parseRetryAfter(header, time.Unix(0, 0)); got != want {
			t.Errorf("Retry-After %q: %s", header, got)
		}
	}
	var w Webhook
	for range 100 {
		w.backOff("a")
	}
	if last, next := w.backOff("a"), w.backOff("b"); last < backoffMax || last > 2*backoffMax || next > 2*backoffMin {
		t.Errorf("%s after many failures, then %s for another event", last, next)
	}
}

// backlog is a consumer whose only process is always active.
type backlog struct {
	consuming.Remote
	events []consuming.Event
}

func newBacklog() *backlog {
	return &backlog{events: []consuming.Event{{ID: "a"}, {ID: "b"}, {ID: "c"}}}
}

func (b *backlog) Fetch(ctx context.Context, f consuming.Fetch) (uint64, []consuming.Event, error) {
	if f.LeaseOnly {
		return 1, nil, ctx.Err()
	}
	return 1, slices.Clone(b.events), ctx.Err()
}

func (b *backlog) Ack(ctx context.Context, _ uint64, through string) error {
	b.events = slices.DeleteFunc(b.events, func(e consuming.Event) bool { return e.ID <= through && ctx.Err() == nil })
	return ctx.Err()
}

func (*backlog) Release(context.Context, uint64) error { return nil }

func (b *backlog) drain(ctx context.Context, deliver func(*consuming.Batch) error) error {
	for batch, err := range consuming.Batches(ctx, b, consuming.Options{}) {
		if err == nil {
			err = deliver(batch)
		}
		if err != nil || len(b.events) == 0 {
			return err
		}
	}
	return nil
}

type endpoint func(*http.Request) (*http.Response, error)

func (e endpoint) RoundTrip(r *http.Request) (*http.Response, error) { return e(r) }

func TestWebhookAcknowledgesOnlyWhatWasAccepted(t *testing.T) {
	const unreachable, interrupted = 0, 1
	for _, c := range []struct {
		statuses []int
		sent     string
		left     int
		err      error
	}{
		{[]int{200, 500, 302, 400, unreachable, 204, 202}, "abbbbbc", 0, nil},
		{[]int{200, 410}, "ab", 2, errGone},
		{[]int{200, 200, interrupted}, "abc", 1, context.Canceled},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var log strings.Builder
			w, _ := NewWebhook("https://hook.test/private", []string{publishedSecret}, &log)
			sent := ""
			w.client.Transport = endpoint(func(r *http.Request) (*http.Response, error) {
				body, _ := io.ReadAll(r.Body)
				id, now, status := r.Header.Get("webhook-id"), fmt.Sprint(time.Now().Unix()), c.statuses[len(sent)]
				if r.Header.Get("webhook-timestamp") != now || r.Header.Get("webhook-signature") != w.sign(id, now, body) {
					t.Errorf("the attempt is not signed for its own time: %v", r.Header)
				}
				sent += id
				if status == interrupted {
					interrupt()
				}
				if status <= interrupted {
					return nil, io.EOF
				}
				return &http.Response{StatusCode: status, Body: http.NoBody, Header: http.Header{"Location": {"/login"}}}, nil
			})
			b := newBacklog()
			if err := b.drain(ctx, w.Deliver); !errors.Is(err, c.err) || sent != c.sent || len(b.events) != c.left || strings.Contains(log.String(), "private") {
				t.Errorf("%v: sent %s, left %d: %v\n%s", c.statuses, sent, len(b.events), err, &log)
			}
		})
	}
}

type writer func([]byte) (int, error)

func (w writer) Write(b []byte) (int, error) { return w(b) }

func TestSlowBatchIsAcknowledgedInParts(t *testing.T) {
	for name, open := range map[string]func(receive func()) func(*consuming.Batch) error{
		"webhook": func(receive func()) func(*consuming.Batch) error {
			w, _ := NewWebhook("https://hook.test", []string{publishedSecret}, io.Discard)
			w.client.Transport = endpoint(func(*http.Request) (*http.Response, error) {
				receive()
				return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
			})
			return w.Deliver
		},
		"lines": func(receive func()) func(*consuming.Batch) error {
			pipe := writer(func(b []byte) (int, error) { receive(); return len(b), nil })
			return func(b *consuming.Batch) error { return WriteLines(pipe, b) }
		},
	} {
		// The length of the backlog as each event arrives.
		for takes, want := range map[time.Duration]string{0: "55555", ackEvery * 6 / 10: "55331", 4 * ackEvery: "54321"} {
			synctest.Test(t, func(t *testing.T) {
				b, got := &backlog{}, ""
				for _, id := range "abcde" {
					b.events = append(b.events, consuming.Event{ID: string(id), Data: make([]byte, writeBytes)})
				}
				err := b.drain(t.Context(), open(func() {
					got += fmt.Sprint(len(b.events))
					time.Sleep(takes)
				}))
				if err != nil || got != want {
					t.Errorf("%s, at %s for an event: %s, want %s: %v", name, takes, got, want, err)
				}
			})
		}
	}
}

func TestWebhookRetriesOnANewConnection(t *testing.T) {
	var failed atomic.Value
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if failed.CompareAndSwap(nil, r.RemoteAddr) {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else if failed.Load() == r.RemoteAddr {
			w.WriteHeader(http.StatusGone)
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	w, _ := NewWebhook(server.URL, []string{publishedSecret}, io.Discard)
	w.client.Transport = server.Client().Transport
	if err := newBacklog().drain(t.Context(), w.Deliver); err != nil {
		t.Error(err)
	}
}

func TestUnwrittenLinesAreNotAcknowledged(t *testing.T) {
	r, w := io.Pipe()
	r.Close()
	b := newBacklog()
	if err := b.drain(t.Context(), func(batch *consuming.Batch) error { return WriteLines(w, batch) }); err == nil || len(b.events) != 3 {
		t.Errorf("left %d: %v", len(b.events), err)
	}
}
