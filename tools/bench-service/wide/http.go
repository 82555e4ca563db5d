//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
)

// An httpClient talks to the leader.
type httpClient struct {
	*http.Client
	base string
}

func httpAccess(address string) access {
	h := httpClient{&http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}, "http://" + address + "/v1/groups/" + group}
	return access{
		via: viaHTTP, lock: h.lock, scan: h.scan, consume: h.consume, restore: h.restore,
		put: func(ctx context.Context, key string, value []byte) error {
			return h.do(ctx, "PUT", "/kv/"+key, bytes.NewReader(value), discard)
		},
		putOnce: func(ctx context.Context, idempotencyKey, key string, value []byte) error {
			return h.do(ctx, "PUT", "/kv/"+key, bytes.NewReader(value), discard, "Idempotency-Key", idempotencyKey)
		},
		get: func(ctx context.Context, key string) error { return h.do(ctx, "GET", "/kv/"+key, nil, discard) },
		watch: func(ctx context.Context, n int) (got int, err error) {
			err = h.do(ctx, "GET", "/kv?watch&prefix="+prefix, nil, func(r io.Reader) (err error) {
				got, err = countLines(r, prefix, n)
				return err
			})
			return got, err
		},
		backUp: func(ctx context.Context, file string) error { return h.do(ctx, "GET", "/snapshot", nil, into(file)) },
	}
}

// do gives the response's body to the function "read". The headers are pairs of a name and a value.
func (h httpClient) do(ctx context.Context, method, path string, body io.Reader, read func(io.Reader) error, headers ...string) error {
	request, err := http.NewRequestWithContext(ctx, method, h.base+path, body)
	if err != nil {
		return err
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	response, err := h.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		text, _ := io.ReadAll(response.Body) // the status is the error
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return read(response.Body)
}

func discard(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

func decode(value any) func(io.Reader) error {
	return func(r io.Reader) error { return errors.Join(json.NewDecoder(r).Decode(value), discard(r)) }
}

func (h httpClient) scan(ctx context.Context) (n int, _ error) {
	for query := (url.Values{"prefix": {prefix}, "limit": {"10000"}}); ; {
		var page struct {
			Items []struct {
				Key   string
				Value []byte
			}
			More bool
		}
		err := h.do(ctx, "GET", "/kv?"+query.Encode(), nil, decode(&page))
		if n += len(page.Items); err != nil || !page.More {
			return n, err
		}
		query.Set("after", page.Items[len(page.Items)-1].Key)
	}
}

func (h httpClient) lock(ctx context.Context) error {
	var id [16]byte
	_, _ = rand.Read(id[:]) // it never fails
	session := fmt.Sprintf("%x", id)
	return errors.Join(
		h.do(ctx, "PUT", "/sessions/"+session+"?ttl=60s", nil, discard),
		h.do(ctx, "PUT", "/kv/"+lockKey+"?hold=lock", nil, discard, "Diarchy-Session", session, "Diarchy-Seq", "1"),
		h.do(ctx, "DELETE", "/sessions/"+session, nil, discard))
}

func (h httpClient) consume(ctx context.Context, want int) (n int, err error) {
	const path = "/consumers/" + viaHTTP
	for err == nil && n < want {
		var batch struct {
			Last   string
			Events []struct{ ID, Topic string }
		}
		err = h.do(ctx, "POST", path+"/fetch?wait=5s", nil, decode(&batch), "Content-Type", "application/json")
		if n += len(batch.Events); err == nil {
			err = h.do(ctx, "POST", path+"/ack?through="+batch.Last, nil, discard, "Content-Type", "application/json")
		}
	}
	return n, err
}

func (h httpClient) restore(ctx context.Context, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	return h.do(ctx, "PUT", "/snapshot", f, discard)
}
