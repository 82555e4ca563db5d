//go:build unix

package suite

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// Clients send the calls that wait together. These cases show that each call still has a fate of its own.

// A crowd is many callers of one client. Each adds to one counter and reads it, again and again, and must never see an error.
type crowd struct {
	t       *testing.T
	cluster *cluster
	key     string
	rounds  [16]atomic.Int64 // of each caller
	stop    func()

	mu   sync.Mutex
	sums []int64
}

// startCrowd returns when each caller has had answers.
func (c *cluster) startCrowd(t *testing.T, d *driver) *crowd {
	w := &crowd{t: t, cluster: c, key: "crowd of " + t.Name()}
	var stopped atomic.Bool
	var callers sync.WaitGroup
	w.stop = func() { stopped.Store(true); callers.Wait() }
	t.Cleanup(w.stop)
	for i := range w.rounds {
		callers.Go(func() {
			for !stopped.Load() && !t.Failed() {
				w.round(d)
				w.rounds[i].Add(1)
			}
		})
	}
	w.goesOn()
	return w
}

func (w *crowd) round(d *driver) {
	added := d.begin(request{Op: "add", Key: w.key, Number: 1})()
	read := d.begin(request{Op: "get", Key: w.key})()
	var seen int64
	if _, err := fmt.Sscan(read.Value, &seen); err != nil || added.Code != "" || seen < added.Number {
		w.t.Errorf("a caller has added with %+v, and then read %+v", added, read)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sums = append(w.sums, added.Number)
}

// goesOn waits until each caller has made a whole round.
func (w *crowd) goesOn() {
	var goals []int64
	for i := range w.rounds {
		goals = append(goals, w.rounds[i].Load()+2)
	}
	for i, goal := range goals {
		eventually.True(w.t, "the callers go on", func() bool { return w.rounds[i].Load() >= goal || w.t.Failed() })
	}
}

// finish checks that each command was executed once, and that its caller got its own answer.
func (w *crowd) finish() {
	w.goesOn()
	w.stop()
	slices.Sort(w.sums)
	for i, sum := range w.sums {
		equal(w.t, mark.Unsafe+"the next sum", sum, int64(i+1))
	}
	equal(w.t, mark.Unsafe+"the counter", w.cluster.value(w.t, w.key), fmt.Sprint(len(w.sums)))
}

func crowdLosesAnswers(t *testing.T, c *cluster) {
	w := c.startCrowd(t, c.connect(t))
	for range 3 {
		c.mute(w.key)
		eventually.True(t, "answers are lost", c.hasLost)
		c.mend()
		w.goesOn()
	}
	w.finish()
}

// Some callers give up at about the moment at which their commands are sent, or answered.
func impatientInCrowd(t *testing.T, c *cluster) {
	d := c.connect(t)
	w := c.startCrowd(t, d)
	replies := map[string]reply{}
	for i := range 40 {
		key, limit := fmt.Sprint("impatient/", i), 0.0001*float64(int(1)<<(i%8))
		answer := d.begin(request{Op: "add", Key: key, Number: 1, Timeout: limit})
		d.do(request{Op: "interrupt", Key: "impatient", TTL: forever, Wait: limit})
		replies[key] = answer()
	}
	w.finish()
	for key, a := range replies {
		allowed := map[string][]string{"": {"1"}, "yes": {"1"}, "no": {""}, "maybe": {"", "1"}}[a.Happened]
		if got := c.value(t, key); a.ID == 0 || !slices.Contains(allowed, got) {
			t.Errorf("%s%s is %q after %+v", mark.Unsafe, key, got, a)
		}
	}
}

// One command keeps its group busy. The calls behind it keep their own timeouts, and another group does not wait.
func slowGroupBesideCrowd(t *testing.T, c *cluster) {
	d := c.connect(t)
	w := c.startCrowd(t, d)
	for range 3 {
		d.do(toDesk("who"))
	}
	file := filepath.Join(t.TempDir(), "held")
	check(t, os.WriteFile(file, nil, 0o600))
	patient := []func() reply{d.begin(toDesk("hold " + file))}
	hasty := toDesk("who")
	hasty.Timeout = 0.3
	eventually.True(t, "the group is busy", func() bool { return d.begin(hasty)().Code != "" })
	var impatient []func() reply
	for range 50 {
		patient = append(patient, d.begin(toDesk("who")), d.begin(request{Op: "query", Group: "desk"}))
		impatient = append(impatient, d.begin(hasty))
	}
	for _, answer := range impatient {
		if a := answer(); a.ID == 0 || a.Code == "" {
			t.Fatalf("a command behind the long one: got %+v, want its timeout", a)
		}
	}
	w.finish()
	check(t, os.Remove(file))
	for _, answer := range patient {
		succeeded(t, answer())
	}
}

func oddCommandsInCrowd(t *testing.T, c *cluster) {
	d := c.connectPatiently(t)
	w := c.startCrowd(t, d)
	var long []func() reply
	for _, bytes := range []int{900_000, 60_000} {
		for range 2_400_000 / bytes { // together more than a node must take in one message
			long = append(long, d.begin(request{Op: "put", Key: "long", Value: strings.Repeat("x", bytes)}))
		}
	}
	for _, bytes := range []int{5 << 20, 34 << 20} { // for the group, and for any message
		d.fails(request{Op: "put", Key: "long", Value: strings.Repeat("x", bytes)}, "too_large", "no")
	}
	d.fails(request{Op: "cas", Key: w.key}, "conflict", "no")
	d.fails(request{Op: "put", Group: "nowhere", Key: "k"}, "no_such_group", "no")
	d.fails(toDesk("answer x"), "refused", "yes")
	for _, answer := range long {
		succeeded(t, answer())
	}
	w.finish()
}

func crowdBehindProxy(t *testing.T, c *cluster) {
	for n, r := range c.relays {
		r.lead(startProxy(t, n.ClientAddr(), nil))
	}
	d := c.connect(t)
	c.startCrowd(t, d).finish()
}

// startProxy returns the address of a proxy that forwards only gRPC. "wrap" may be nil.
func startProxy(t *testing.T, node string, wrap func(http.RoundTripper) http.RoundTripper) string {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	pass := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node})
	pass.Transport, pass.FlushInterval, pass.ErrorLog = transport, -1, log.New(io.Discard, "", 0)
	if wrap != nil {
		pass.Transport = wrap(transport)
	}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if kind := r.Header.Get("Content-Type"); r.ProtoMajor != 2 || kind != "application/grpc" && kind != "application/grpc+proto" {
			http.NotFound(w, r)
			return
		}
		pass.ServeHTTP(w, r)
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(func() { s.CloseClientConnections(); s.Close(); transport.CloseIdleConnections() })
	return s.Listener.Addr().String()
}
