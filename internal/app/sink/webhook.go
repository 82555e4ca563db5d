package sink

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/consuming"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
)

// WebhookBatch bounds the events that are sent again after a crash.
const WebhookBatch = 100

const (
	keyBytesMin, keyBytesMax = 24, 64

	requestTimeout         = 30 * time.Second
	backoffMin, backoffMax = time.Second, time.Minute
	retryAfterMax          = time.Hour
	responseBytesMax       = 64 << 10 // read only to keep the connection
)

var errGone = errors.New("the webhook has answered 410 Gone, so it wants no more events; the group keeps them until you delete the consumer")

// A Webhook posts one event at a time, signed as the Standard Webhooks specification says.
type Webhook struct {
	url    string
	keys   [][]byte
	client *http.Client
	log    io.Writer

	failing string // the id of the event that backoff is for
	backoff notify.Backoff
}

// NewWebhook signs with each of the secrets. Its errors and its log never have a secret, or the path of the address.
func NewWebhook(address string, secrets []string, log io.Writer) (*Webhook, error) {
	if u, err := url.Parse(address); err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errors.New("the webhook must be a URL such as https://HOST/PATH")
	}
	if len(secrets) == 0 {
		return nil, errors.New("the file has no secret: create one with 'diarchy keygen'")
	}
	w := &Webhook{url: address, log: log, client: &http.Client{
		Timeout: requestTimeout,
		// Most redirects turn the request into a GET, whose success would acknowledge an event that nobody has got.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	for i, secret := range secrets {
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
		if err != nil || len(key) < keyBytesMin || len(key) > keyBytesMax {
			return nil, fmt.Errorf("secret %d must be %d to %d bytes in base64, with or without whsec_ before them: create one with 'diarchy keygen'", i+1, keyBytesMin, keyBytesMax)
		}
		w.keys = append(w.keys, key)
	}
	return w, nil
}

// Deliver stops at the first event that fails, and returns when that is due again. The loop then fetches it anew, so an
// operator can skip it meanwhile.
func (w *Webhook) Deliver(b *consuming.Batch) error {
	p := newProgress(b)
	for i, e := range b.Events {
		retryAfter, err := w.post(b.Context(), e)
		if err == nil {
			if err := p.delivered(e.ID); err != nil {
				return err
			}
			continue
		}
		if i > 0 {
			if err := ack(b, b.Events[i-1].ID); err != nil {
				return err
			}
		}
		if errors.Is(err, errGone) {
			return err
		}
		if b.Context().Err() == nil {
			pause := max(w.backOff(e.ID), retryAfter)
			fmt.Fprintf(w.log, "warning: the webhook has not accepted event %s: %v; retrying in %s\n", e.ID, err, pause.Round(time.Second))
			notify.Sleep(b.Context(), pause)
			// HTTP/2 keeps a dead connection after a timeout, and a live one may lead to a server that DNS no longer names.
			w.client.CloseIdleConnections()
		}
		return nil
	}
	return nil
}

func (w *Webhook) backOff(event string) time.Duration {
	if w.failing != event {
		w.failing, w.backoff = event, notify.Backoff{Min: backoffMin, Max: backoffMax}
	}
	return pacing.Jitter(w.backoff.Next())
}

func (w *Webhook) post(ctx context.Context, e consuming.Event) (retryAfter time.Duration, _ error) {
	body, timestamp := encode(e), strconv.FormatInt(time.Now().Unix(), 10)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, w.url, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("User-Agent", "diarchy")
	r.Header.Set("Webhook-Id", e.ID)
	r.Header.Set("Webhook-Timestamp", timestamp)
	r.Header.Set("Webhook-Signature", w.sign(e.ID, timestamp, body))
	response, err := w.client.Do(r)
	if err != nil {
		return 0, cmp.Or(errors.Unwrap(err), err) // without the URL
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, responseBytesMax)
	switch status := response.StatusCode; {
	case status/100 == 2:
		return 0, nil
	case status == http.StatusGone:
		return 0, errGone
	default:
		return parseRetryAfter(response.Header.Get("Retry-After"), time.Now()), fmt.Errorf("status %d %s", status, http.StatusText(status))
	}
}

func (w *Webhook) sign(id, timestamp string, body []byte) string {
	signatures := make([]string, len(w.keys))
	for i, key := range w.keys {
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%s.%s", id, timestamp, body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(signatures, " ")
}

// parseRetryAfter returns 0 for a header that is missing or malformed.
func parseRetryAfter(header string, now time.Time) time.Duration {
	if at, err := http.ParseTime(header); err == nil {
		return min(max(at.Sub(now), 0), retryAfterMax)
	}
	seconds, _ := strconv.ParseUint(header, 10, 32)
	return min(time.Duration(seconds)*time.Second, retryAfterMax)
}
