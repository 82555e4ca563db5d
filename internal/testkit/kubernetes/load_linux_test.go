package kubernetes

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

const (
	service    = "diarchy.default.svc:7960"
	writePause = 25 * time.Millisecond
)

// dial completes a name as a pod's resolver does. The operator's CLI cannot, like one outside Kubernetes.
func dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, strings.Replace(addr, ".svc:", ".svc.cluster.local:", 1))
}

func (o *operator) clientConfig() client.Config {
	o.Setenv("DIARCHY_ADDR", service)
	for _, name := range []string{"DIARCHY_CA_FILE", "DIARCHY_TOKEN_FILE"} {
		o.Setenv(name, o.run("echo $"+name))
	}
	config, err := client.ConfigFromEnv()
	o.must(err)
	config.Dial = dial
	return config
}

// A writer appends the numbers 0, 1, 2 and so on to a text in one group.
type writer struct {
	group  string
	append func(context.Context, string) error
	read   func(context.Context) (string, error)

	mu       sync.Mutex
	outcomes []client.Happened // by number
	failures []error           // since the last check
}

// startLoad writes to kv, which is on vsr, and to the plugin orders, which is on raft.
func (o *operator) startLoad() (stop func()) {
	c, err := client.New(o.clientConfig())
	o.must(err)
	kv, orders := c.Group("kv").KV(), c.Group("orders")
	o.load = []*writer{{
		group: "kv",
		append: func(ctx context.Context, text string) error {
			_, err := kv.Append(ctx, "numbers", []byte(text))
			return err
		},
		read: func(ctx context.Context) (string, error) {
			item, _, _, err := kv.Get(ctx, "numbers", client.ReadOptions{})
			return string(item.Value), err
		},
	}, {
		group: "orders",
		append: func(ctx context.Context, text string) error {
			return orders.CallCommand(ctx, "append", struct{ Text string }{text}, new(struct{}))
		},
		read: func(ctx context.Context) (text string, err error) {
			err = orders.CallQuery(ctx, "read", struct{}{}, &text)
			return text, err
		},
	}}
	return notify.Go(o.Context(), func(ctx context.Context) {
		var all sync.WaitGroup
		for _, w := range o.load {
			all.Go(func() { w.run(ctx) })
		}
		all.Wait()
		_ = c.Close()
	})
}

func (w *writer) run(ctx context.Context) {
	for number := 0; notify.Sleep(ctx, writePause); number++ {
		limited, cancel := context.WithTimeout(ctx, 30*time.Second)
		outcome, err := client.Yes, w.append(limited, fmt.Sprint(number, " "))
		cancel()
		w.mu.Lock()
		if err != nil {
			outcome, w.failures = client.HappenedOf(err), append(w.failures, err)
		}
		w.outcomes = append(w.outcomes, outcome)
		w.mu.Unlock()
	}
}

func (w *writer) history() []client.Happened {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.outcomes)
}

// acceptLoss allows the writes from a number on that have been acknowledged so far to be missing.
func (w *writer) acceptLoss(from int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := from; i < len(w.outcomes); i++ {
		if w.outcomes[i] == client.Yes {
			w.outcomes[i] = client.Maybe
		}
	}
}

// check waits for one more acknowledged write, and compares the group's text with all outcomes.
func (w *writer) check(o *operator, outage bool) {
	before := len(w.history())
	o.retry(func() error {
		if !slices.Contains(w.history()[before:], client.Yes) {
			return fmt.Errorf("%s acknowledges no write", w.group)
		}
		return nil
	})
	ctx, cancel := context.WithTimeout(o.Context(), patience)
	defer cancel()
	outcomes := w.history()
	text, err := w.read(ctx)
	o.must(err)
	if err := compare(outcomes, text); err != nil {
		o.Errorf("%s%s: %v", mark.Unsafe, w.group, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	o.Logf("%s: %d writes so far, %d failed in this step", w.group, len(outcomes), len(w.failures))
	if len(w.failures) > 0 && !outage {
		o.Errorf("%s: a write failed: %v", w.group, w.failures[0])
	}
	w.failures = nil
}

// compare expects each acknowledged write once, no refused write, and any other at most once.
func compare(outcomes []client.Happened, text string) error {
	seen := map[string]int{}
	for number := range strings.FieldsSeq(text) {
		seen[number]++
	}
	for number, happened := range outcomes {
		if n := seen[strconv.Itoa(number)]; n > 1 || n == 0 && happened == client.Yes || n == 1 && happened == client.No {
			return fmt.Errorf("write %d (happened: %v) is stored %d times", number, happened, n)
		}
	}
	return nil
}

func TestCompareFindsWrongData(t *testing.T) {
	for text, right := range map[string]bool{"0": true, "0 1 3": true, "1": false, "0 0": false, "0 1 1": false, "0 2": false} {
		if err := compare([]client.Happened{client.Yes, client.Maybe, client.No}, text); (err == nil) != right {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// A lingeringConn reads to the end before it closes. Unread bytes would cause a reset, after which Linux may keep the
// connection's NAT entry for five minutes. A connection that reused its port would go to the same pod, even a deleted one.
type lingeringConn struct{ *net.TCPConn }

func dialLingering(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return lingeringConn{conn.(*net.TCPConn)}, nil
}

func (c lingeringConn) Close() error {
	_ = c.CloseWrite()
	_ = c.SetReadDeadline(time.Now().Add(5 * time.Second))
	_, _ = io.Copy(io.Discard, c.TCPConn)
	return c.TCPConn.Close()
}

// expectNoFailedRequest writes to both groups through the Service as curl would: on a new connection each time, and without retries.
func (o *operator) expectNoFailedRequest() (stop func()) {
	config := o.clientConfig()
	plain := &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dialLingering, TLSClientConfig: config.TLS, DisableKeepAlives: true}}
	send := func(method, path, body string) {
		request, _ := http.NewRequest(method, "https://"+service+"/v1/groups/"+path, strings.NewReader(body))
		request.Header.Set("Authorization", "Bearer "+config.Token)
		request.Header.Set("Content-Type", "application/octet-stream")
		response, err := plain.Do(request)
		if err != nil {
			o.Error(err)
			return
		}
		defer response.Body.Close()
		if text, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
			o.Errorf("%s: %s: %s", path, response.Status, text)
		}
	}
	return notify.Go(o.Context(), func(ctx context.Context) {
		sent := 0
		for ; notify.Sleep(ctx, writePause) && !o.Failed(); sent += 2 {
			send(http.MethodPut, "kv/kv/plain", "x")
			send(http.MethodPost, "orders/propose", `{"append":{}}`)
		}
		o.Logf("%d requests without retries", sent)
	})
}
