package server_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// eventSource follows the HTML standard to the letter.
type eventSource struct {
	http   *http.Client
	url    string
	lastID string
	got    []string // the command's number in the id of each message
	errors int      // the events of that name
}

// connect reads one stream, for at most the given time, and returns its status.
func (e *eventSource) connect(t *testing.T, d time.Duration) int {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "GET", e.url, nil)
	noError(t, err)
	if r.Header.Set("Accept", "text/event-stream"); e.lastID != "" {
		r.Header.Set("Last-Event-ID", e.lastID)
	}
	res, err := e.http.Do(r)
	noError(t, err)
	defer res.Body.Close()
	fields := map[string]string{}
	for lines := bufio.NewScanner(res.Body); lines.Scan(); {
		if name, value, ok := strings.Cut(lines.Text(), ": "); ok {
			fields[name] = value
			continue
		}
		if e.lastID = fields["id"]; fields["event"] == "error" {
			e.errors++
		} else if number, _, _ := strings.Cut(e.lastID, "."); fields["data"] != "" {
			e.got = append(e.got, number)
		}
		fields = map[string]string{"id": e.lastID}
	}
	return res.StatusCode
}

func TestAnEventSourceGoesOn(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { followWithEventSources(t, name, driver) })
		})
	}
}

func followWithEventSources(t *testing.T, name string, driver engine.Driver) {
	rig := noderig.New(t)
	for _, node := range []string{"n1", "n2"} {
		rig.Serve(framework.NodeConfig{
			Name: node, Engines: map[string]engine.Driver{name: driver}, SystemEngine: name,
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			},
		}, server.Config{})
	}
	rig.Form()
	m := rig.Running()[0]
	_, err := m.Node.Ensure(t.Context(), service.GroupSpec{Name: "kv", Engine: name, Machine: "builtin:kv", Replicas: 2})
	noError(t, err)
	read := func() {
		eventually.NoError(t, "a read", func() error {
			_, err := m.Node.Query(t.Context(), "kv", service.ReadQuery{Data: kv.GetQuery("k")})
			return err
		})
	}
	var written []string
	put := func() {
		r, err := m.Node.Propose(t.Context(), "kv", service.Command{Data: kv.Put("k", nil, 0)})
		noError(t, err)
		written = append(written, fmt.Sprint(r.Token.Number))
	}
	base := "http://" + m.Info.ClientAddr + "/v1/groups/kv/"
	var sources []*eventSource
	for _, path := range []string{"kv?watch&from=now", "events?prefix=", "tail", "tail?from=1"} {
		sources = append(sources, &eventSource{http: rig.HTTP, url: base + path})
	}
	connect := func(d time.Duration) {
		t.Helper()
		for _, e := range sources {
			if status := e.connect(t, d); status != http.StatusOK {
				t.Fatalf("%s: the status %d closes it for good", e.url, status)
			}
		}
	}

	read()
	connect(time.Second) // ends before the first message
	put()
	connect(time.Second)
	put()
	heal := rig.Cut([]string{"n1"}, []string{"n2"})
	connect(time.Minute)
	connect(time.Minute)
	if status := (&eventSource{http: rig.HTTP, url: base + "kv"}).connect(t, time.Minute); status == http.StatusOK {
		t.Error("a list succeeds without a quorum")
	}
	heal()
	read()
	put()
	connect(time.Second)
	for _, e := range sources {
		if fmt.Sprint(e.got) != fmt.Sprint(written) || e.errors != 2 {
			t.Errorf("%s: got %v and %d errors, want %v and 2", e.url, e.got, e.errors, written)
		}
	}
	if status := (&eventSource{http: rig.HTTP, url: base + "tail", lastID: "x"}).connect(t, time.Second); status != http.StatusBadRequest {
		t.Errorf("an error that cannot pass has the status %d", status)
	}
}
