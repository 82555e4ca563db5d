package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// keyRig is two real nodes in a bubble. One of them has the only replica of the group "kv".
type keyRig struct {
	*noderig.Cluster
	t   *testing.T
	old bool // the machine behaves like a plugin of an earlier release
	kv  client.KV
	// queries counts the machine's queries, and longest is the size of its longest answer.
	queries, longest atomic.Int64
	long             sync.Map                      // its keys are weak pointers to the answers of more than 64 KiB
	hold             atomic.Pointer[chan struct{}] // the next answer waits until this is closed
	// addrs are the client ports, first that of the node with the replica.
	addrs []string
}

type riggedMachine struct {
	*kv.Machine
	rig *keyRig
}

func (m riggedMachine) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Capabilities.Events, o.Capabilities.Callers = !m.rig.old, !m.rig.old
	return o, err
}

func (m riggedMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.Machine.Apply(ctx, b, results)
	for i := 0; m.rig.old && i < len(results); i++ {
		results[i].Out = nil
	}
	return err
}

func (m riggedMachine) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if w, err := kv.CopyWatch(q.Data, kv.Position{}); m.rig.old && err == nil && len(w.Query()) < len(q.Data) {
		q.Data = append(slices.Clip(q.Data), 0) // so that it says what it once said to a limit
	}
	b, err := m.Machine.Query(ctx, q)
	if hold := m.rig.hold.Swap(nil); hold != nil {
		<-*hold
	}
	m.rig.queries.Add(1)
	if len(b) > 64<<10 {
		m.rig.long.Store(weak.Make(&b[0]), nil)
	}
	m.rig.longest.Store(max(m.rig.longest.Load(), int64(len(b))))
	return b, err
}

func withKeyRig(t *testing.T, old bool, test func(*testing.T, *keyRig)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &keyRig{Cluster: noderig.New(t), t: t, old: old}
				for _, name := range []string{"n1", "n2"} {
					r.addrs = append(r.addrs, r.Serve(framework.NodeConfig{
						Name: name, Engines: map[string]engine.Driver{"raft": driver},
						Machines: func(string, string) (fsm.Factory, error) {
							return func(context.Context) (fsm.Machine, error) { return riggedMachine{kv.New(), r}, nil }, nil
						},
					}, server.Config{Version: "test"}).Info.ClientAddr)
				}
				r.Form()
				first := r.Running()[0].Node
				if _, err := first.Ensure(t.Context(), service.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 1}); err != nil {
					t.Fatal(err)
				}
				r.kv = r.through(r.addrs[0])
				r.put("first", nil, 0)
				if _, err := first.LocalStatus("kv"); err != nil {
					slices.Reverse(r.addrs)
				}
				test(t, r)
			})
		})
	}
}

// through returns a client that reaches only one node.
func (r *keyRig) through(addr string) client.KV { return r.groupThrough(addr).KV() }

func (r *keyRig) groupThrough(addr string) *client.Group {
	c, err := client.New(client.Config{Addresses: []string{addr}, Dial: func(ctx context.Context, network, to string) (net.Conn, error) {
		if to != addr {
			return nil, errors.New("no route")
		}
		return r.Dial(ctx, network, to)
	}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	return c.Group("kv")
}

func (r *keyRig) put(key string, value []byte, ttl time.Duration) client.Token {
	r.t.Helper()
	w, err := r.kv.Put(r.t.Context(), key, value, ttl)
	if err != nil {
		r.t.Fatal(err)
	}
	return w.Token
}

// inBackground reads a sequence until the test ends. The result returns the next value, which must come
// long before a watch asks of its own accord.
func inBackground[T any](t *testing.T, seq iter.Seq2[T, error], skip func(T) bool) (next func() T) {
	values := make(chan T, 1000)
	go func() {
		for v, err := range seq {
			if err != nil && t.Context().Err() == nil {
				t.Error(err)
			} else if skip == nil || !skip(v) {
				values <- v
			}
		}
	}()
	return func() (v T) {
		t.Helper()
		select {
		case v = <-values:
		case <-time.After(3 * time.Second):
			t.Fatal("nothing comes")
		}
		return v
	}
}

func isProgress(c kv.Change) bool { return c.Kind == kv.Progress }

// TestIdleWatchers_extended: writes and expiries of other keys cause no query, and do not leave a watch behind,
// although they are more than the machine keeps. That is so for a stored position too.
func TestIdleWatchers_extended(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		stored := client.WatchOptions{From: fmt.Sprint(r.put("other", nil, 0).Number)}
		var watches []func() kv.Change
		watch := func() {
			for _, addr := range r.addrs {
				watches = append(watches, inBackground(t, r.through(addr).WatchPrefix(t.Context(), "my/", stored), isProgress))
			}
		}
		watch()
		inBackground(t, r.kv.Watch(t.Context(), "my/key"), nil)
		time.Sleep(time.Second)
		before := r.queries.Load()
		for range 10 {
			r.put("other", make([]byte, kv.MaxValueBytes), time.Second)
		}
		if time.Sleep(2 * time.Second); r.queries.Load() != before {
			t.Errorf("other keys have caused %d queries", r.queries.Load()-before)
		}
		watch()
		for _, pause := range []time.Duration{time.Second, 20 * time.Second} {
			time.Sleep(pause)
			r.put("my/key", nil, time.Second)
			for i, next := range watches {
				if a, b := next(), next(); a.Kind != kv.Written || b.Kind != kv.Expired {
					t.Errorf("watch %d: %v, %v", i, a, b)
				}
			}
			before = r.queries.Load()
			if time.Sleep(time.Second); r.queries.Load() > before+10 {
				t.Errorf("%d queries after the expiry", r.queries.Load()-before)
			}
		}
	})
}

// TestWatchesWakeAtAnExpiry, also with a machine that has no events.
func TestWatchesWakeAtAnExpiry(t *testing.T) {
	t.Run("prefix, old machine", func(t *testing.T) {
		withKeyRig(t, true, func(t *testing.T, r *keyRig) {
			for _, addr := range r.addrs {
				next := inBackground(t, r.through(addr).WatchPrefix(t.Context(), "k", client.WatchOptions{}), nil)
				next()
				r.put("k", nil, time.Second)
				if a, b := next(), next(); a.Kind != kv.Written || b.Kind != kv.Expired {
					t.Error(a, b)
				}
			}
		})
	})
	t.Run("key", func(t *testing.T) {
		withKeyRig(t, false, func(t *testing.T, r *keyRig) {
			r.put("k", nil, time.Second)
			next := inBackground(t, r.kv.Watch(t.Context(), "k"), nil)
			if a, b := next(), next(); !a.Found || b.Found {
				t.Error(a, b)
			}
		})
	})
}

// TestWatchReadsShortPages: what a watch has read is what it holds while its client does not read.
func TestWatchReadsShortPages(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		for i := range 50 {
			r.put(fmt.Sprintf("k%02d", i), make([]byte, 1000), 0)
		}
		next := inBackground(t, r.through(r.addrs[0]).WatchPrefix(t.Context(), "k", client.WatchOptions{}), nil)
		for i := range 50 {
			if c := next(); c.Item.Key != fmt.Sprintf("k%02d", i) {
				t.Fatal(i, c.Item.Key)
			}
		}
		if c := next(); !isProgress(c) || r.longest.Load() > 8<<10 {
			t.Errorf("%v, after an answer of %d bytes", c.Kind, r.longest.Load())
		}
	})
}

// blocks checks a blocking query. Its path ends with "?" or "&".
func (r *keyRig) blocks(addr, why, path string, after client.Token, status int, lasts time.Duration) {
	r.t.Helper()
	begin := time.Now()
	resp, err := r.HTTP.Get(fmt.Sprintf("http://%s/v1/groups/kv/kv%sindex=%d&wait=8s", addr, path, after.Number))
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if took := time.Since(begin); resp.StatusCode != status || took.Round(time.Second) != lasts {
		r.t.Errorf("%s: %s after %v: %s", why, resp.Status, took, body)
	}
}

// TestBlockingQueriesWaitForAnyCommand: released programs may wait on one key for a write to any.
// It goes by the bubble's clock.
func TestBlockingQueriesWaitForAnyCommand(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		for _, addr := range r.addrs {
			written := r.put("k", nil, 2*time.Second)
			r.blocks(addr, "the key expires", "/k?", written, http.StatusNotFound, 2*time.Second)
			written = r.put("k", nil, 0)
			r.blocks(addr, "nothing happens", "/k?", written, http.StatusOK, 8*time.Second)
			done := make(chan struct{})
			time.AfterFunc(3*time.Second, func() { defer close(done); r.put("other", nil, 0) })
			r.blocks(addr, "another key is written", "/k?", written, http.StatusOK, 3*time.Second)
			<-done
			r.blocks(addr, "another key was written before", "?prefix=k&", written, http.StatusOK, 0)
		}
	})
}

// TestBlockingQueriesWaitForTheirKeys goes by the bubble's clock.
func TestBlockingQueriesWaitForTheirKeys(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		for _, addr := range r.addrs {
			blocks := func(why, path string, after client.Token, status int, lasts time.Duration) {
				t.Helper()
				r.blocks(addr, why, path+"changed&", after, status, lasts)
			}
			written := r.put("k", nil, 2*time.Second)
			blocks("the key expires", "/k?", written, http.StatusNotFound, 2*time.Second)
			blocks("it has expired before", "/k?", written, http.StatusNotFound, time.Second)
			other := r.put("kk", nil, 3*time.Second)
			blocks("it has expired before a command", "/k?", written, http.StatusNotFound, 0)
			blocks("a key of a list expires", "?prefix=k&", other, http.StatusOK, 3*time.Second)
			r.put("kk", nil, time.Second)
			blocks("only other keys change", "/k?", other, http.StatusNotFound, 8*time.Second)
			r.put("k", nil, 0)
			blocks("it was written before", "/k?", other, http.StatusOK, 0)
			blocks("the client has seen nothing", "/none?", client.Token{}, http.StatusNotFound, 0)
		}
	})
}

func TestWatchOfLongValues(t *testing.T) {
	p := serve(t, nil)
	next, end := p.watch("from=now")
	defer end()
	next()
	for _, size := range []int{0, 1, 3 << 10, 3<<10 + 1, 40_000} {
		value := bytes.Repeat([]byte("0123456"), size)[:size]
		p.want(p.do("PUT", `/v1/groups/orders/kv/%22value%22:%22`, string(value)), 200, "")
		if w := next(); w.Key != `"value":"` || !bytes.Equal(w.Value, value) || w.Position == "" {
			t.Errorf("%d bytes: key %q, %d bytes", size, w.Key, len(w.Value))
		}
	}
}

func TestWatchersThatDoNotReadShareAValue(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		for i := range 4 { // more than a connection takes
			r.put(fmt.Sprint("k", i), make([]byte, 1_000_000), 0)
		}
		for range 8 {
			c, err := r.Dial(t.Context(), "tcp", r.addrs[0])
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			fmt.Fprintf(c, "GET /v1/groups/kv/kv?watch HTTP/1.1\r\nHost: %s\r\n\r\n", r.addrs[0])
		}
		time.Sleep(5 * time.Second) // of the bubble, in which the connections fill
		runtime.GC()
		held := 0
		for answer := range r.long.Range {
			if answer.(weak.Pointer[byte]).Value() != nil {
				held++
			}
		}
		if held == 0 || held > 4 {
			t.Errorf("8 watchers hold %d copies of 4 values", held)
		}
	})
}

// TestWatchesShareACall: one whose caller does not read stops no other, and the node reads no further for
// it, nor for one that has ended.
func TestWatchesShareACall(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		k, value := r.through(r.addrs[0]), make([]byte, 100<<10)
		slow, stop := iter.Pull2(k.WatchPrefix(t.Context(), "k", client.WatchOptions{}))
		defer stop()
		slow()
		left, stop := iter.Pull2(k.WatchPrefix(t.Context(), "k", client.WatchOptions{}))
		left()
		stop()
		quick := inBackground(t, k.WatchPrefix(t.Context(), "k", client.WatchOptions{}), nil)
		quick()
		const writes = 20
		before := r.queries.Load()
		for range writes {
			r.put("k", value, 0)
			quick()
		}
		if n := r.queries.Load() - before; n > writes+6 {
			t.Errorf("%d queries for %d changes that one watch has read", n, writes)
		}
		for i := range writes {
			if c, err, _ := slow(); err != nil || len(c.Item.Value) != len(value) {
				t.Fatalf("change %d: %v, %v", i, c.Kind, err)
			}
		}
	})
}
