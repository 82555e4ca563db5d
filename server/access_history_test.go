package server_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
)

// grant adds a token with one rule, later than all commands so far.
func (c *tenants) grant(name, replaces, right, groups, keys string) {
	c.t.Helper()
	time.Sleep(time.Second)
	c.must(c.admin.AddAccess(c.ctx, &pb.Access{Name: name, Owner: replaces, Rules: []*pb.AccessRule{{Right: right, Groups: groups, Keys: keys}}}, name))
	synctest.Wait()
}

func (c *tenants) send(command []byte) uint64 {
	c.t.Helper()
	r, err := c.admin.Group("kv").Propose(c.ctx, command)
	c.must(err)
	return r.Token.Number
}

// text returns what a route sends within a second.
func (d door) text(method, path, body string) string {
	ctx, cancel := context.WithTimeout(d.ctx, time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, "http://"+d.addr+path, strings.NewReader(body))
	d.must(err)
	r.Header.Set("Content-Type", "application/octet-stream")
	resp, err := d.RoundTrip(r)
	d.must(err)
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body) // a stream ends with the context
	return string(b)
}

const deletedKey = "a/secretsecret"

// readHistory returns what each route to the past shows of the keys "a/" after the first command.
func (d door) readHistory() map[string]string {
	const group = "/v1/groups/kv/"
	query := kv.ContinueWatch("a/", false, kv.Position{Number: 1}).Query()
	shown := map[string]string{
		"GET tail":     d.text("GET", group+"tail?from=1", ""),
		"GET activity": d.text("GET", group+"activity", ""),
		"the page":     d.text("GET", "/?group=kv", ""),
		"GET watch":    d.text("GET", group+"kv?watch&prefix=a/&from=1", ""),
		"GET events":   d.text("GET", group+"events?prefix=a/&after=1", ""),
		"POST query":   d.text("POST", group+"query", string(query)),
	}
	ctx, cancel := context.WithTimeout(d.ctx, 10*time.Second)
	defer cancel()
	answer, _ := d.rpc().Query(ctx, &pb.QueryRequest{Group: "kv", Data: query})
	shown["Query"] = string(answer.GetValue())

	stream, err := d.rpc().Stream(ctx)
	d.must(err)
	d.must(stream.Send(&pb.StreamRequest{Runs: []*pb.Run{{Group: "kv", Reads: []*pb.Read{{Id: 1, Data: query}}}}}))
	outcomes, err := stream.Receive()
	shown["Stream"] = fmt.Sprint(outcomes, err)

	watches, err := d.rpc().WatchKeys(ctx)
	d.must(err)
	d.must(watches.Send(&pb.WatchKeysRequest{Id: 1, Group: "kv", Data: query, Position: "1", Credit: 1 << 20}))
	answers, err := watches.Receive()
	shown["WatchKeys"] = fmt.Sprint(answers, err)
	d.must(errors.Join(stream.CloseRequest(), watches.CloseRequest()))

	events, err := d.rpc().Events(ctx, &pb.EventsRequest{Group: "kv", Topic: []byte("a/"), Prefix: true, After: "1"})
	d.must(err)
	events.Receive()
	shown["Events"] = fmt.Sprint(events.Msg(), events.Err())

	tail, err := d.rpc().Tail(ctx, &pb.TailRequest{Group: "kv", From: 2})
	d.must(err)
	tail.Receive()
	shown["Tail"] = fmt.Sprint(tail.Msg(), tail.Err())

	export, err := d.rpc().Export(ctx, &pb.ExportRequest{Group: "kv"})
	d.must(err)
	if shown["Export"] = ""; export.Receive() {
		shown["Export"] = deletedKey // it has the log, compressed
	}
	return shown
}

// The second node has no replica.
func TestNewTokenReadsNothingThatWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenants(t)
		c.grant("early", "", "read", "kv", "a/")
		c.send(kv.Put("a/colour", []byte("blue"), 0))
		c.send(kv.Put(deletedKey, nil, 0))
		c.send(kv.Delete(deletedKey))
		c.grant("reader", "", "read", "*", "")
		c.grant("writer", "", "write", "kv", "")
		c.grant("prefix", "", "read", "kv", "a/")
		c.grant("other-prefix", "", "history", "kv", "a/b")
		c.grant("reader2", "reader", "read", "*", "")
		c.grant("early2", "early", "read", "kv", "a/")
		c.grant("prefix-history", "", "history", "kv", "a/")
		c.grant("history", "", "history", "*", "")
		c.grant("boss", "", "admin", "*", "")
		hasKey := func(text string) bool {
			for i := range 3 {
				if strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(deletedKey[i:i+9]))) {
					return true
				}
			}
			return strings.Contains(text, deletedKey)
		}
		const changes = "GET watch, GET events, POST query, Query, Stream, WatchKeys, Events,"
		for token, want := range map[string]string{
			"reader": "", "writer": "", "prefix": "", "other-prefix": "", "reader2": "",
			"early": changes, "early2": changes, "prefix-history": changes, "history": "all", "boss": "all", "admin": "all",
		} {
			for _, addr := range c.addrs[:2] {
				for route, text := range (door{tenants: c, addr: addr, token: token}).readHistory() {
					if got := hasKey(text); got != (want == "all" || strings.Contains(want, route+",")) {
						t.Errorf("%s at %s, with the token %s: the deleted key is shown: %t; %.300q", route, addr, token, got, text)
					}
				}
			}
		}
		// A backup has the results of commands, and the consumers' backlogs.
		if _, err := c.client(client.Config{Token: "reader"}).Group("kv").SaveSnapshot(c.ctx, io.Discard); client.CodeOf(err) != pb.CodeDenied ||
			!strings.Contains(err.Error(), "--history") {
			t.Errorf("a backup: %v", err)
		}
	})
}

func TestOlderPositionIsAnErrorOnlyIfAChangeIsWithheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenants(t)
		first := c.send(kv.Put("a/1", nil, 0))
		last := c.send(kv.Put("b/expires", nil, time.Second))
		time.Sleep(time.Minute)
		c.grant("ann", "", "read", "kv", "")
		c.send(kv.Put("a/new", nil, 0))
		c.send(kv.Put("b/new", nil, 0))
		ann := door{tenants: c, addr: c.addrs[0], token: "ann"}
		for _, step := range []struct {
			prefix string
			after  uint64
			want   string
		}{
			{"a/", first, "a/new"},
			{"b/", last, "b/new"}, // a read has returned this number after the expiry, too
			{"b/", first, pb.CodeCompacted},
		} {
			for _, route := range []string{"kv?watch&prefix=%s&from=%d", "events?prefix=%s&after=%d"} {
				path := "/v1/groups/kv/" + fmt.Sprintf(route, step.prefix, step.after)
				if text := ann.text("GET", path, ""); !strings.Contains(text, step.want) || strings.Contains(text, "b/expires") {
					t.Errorf("%s: %s, want %s", path, text, step.want)
				}
			}
		}
	})
}
