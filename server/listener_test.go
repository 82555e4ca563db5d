package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// lobby is a server in a bubble, with the tokens "admin" and "reader", 8 places and 4 spare ones.
type lobby struct {
	*Server
	t   *testing.T
	net *memnet.Network
}

func newLobby(t *testing.T) *lobby { return lobbyWith(t, "admin", "reader") }

func lobbyWith(t *testing.T, admin, reader string) *lobby {
	l := &lobby{t: t, net: memnet.New(1)}
	l.Server = newServer(t, Config{Service: servertest.New(t, 1).Node(0), AdminToken: admin, ReadToken: reader, ConnsMax: 8})
	port, err := l.net.Listen("10.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = l.Serve(port) }()
	return l
}

// dial returns when the server has accepted the connection.
func (l *lobby) dial(from string) net.Conn {
	c, err := l.net.Dialer(from)(context.Background(), "10.0.0.1:1")
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { c.Close() })
	synctest.Wait()
	return c
}

// get returns the status of a request, or 0 if the connection is closed.
func get(c net.Conn, path, token string) int {
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer %s\r\n\r\n", path, token)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

// answers returns the statuses of a request on each connection.
func answers(conns []net.Conn, token string) string {
	var all []string
	for _, c := range conns {
		all = append(all, fmt.Sprint(get(c, "/v1/nodes", token)))
	}
	return strings.Join(all, " ")
}

func (l *lobby) hold(n int, token string) (conns []net.Conn, statuses string) {
	var all []string
	for range n {
		conns = append(conns, l.dial("10.0.0.2"))
		all = append(all, answers(conns[len(conns)-1:], token))
	}
	return conns, strings.Join(all, " ")
}

func countOf(c prometheus.Counter) int {
	var m dto.Metric
	_ = c.Write(&m)
	return int(m.GetCounter().GetValue())
}

func TestStrangersLockNobodyOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLobby(t)
		held, _ := l.hold(7, "reader")
		slow := l.dial("10.0.0.3")
		var strangers []net.Conn
		for i := range 40 {
			if strangers = append(strangers, l.dial("10.0.0.2")); i%2 == 0 {
				get(strangers[i], "/v1/nodes", "wrong")
			}
		}
		if got := answers(strangers, "wrong"); strings.Count(got, "401") != 4 || countOf(l.metrics.refused) != 36 || countOf(l.refusals.counter[reasonConnections]) != 36 {
			t.Errorf("the strangers get %s, and %d were counted", got, countOf(l.metrics.refused))
		}
		if got := get(l.dial("10.0.0.2"), "/healthz", ""); got != 200 {
			t.Errorf("/healthz: %d", got)
		}
		if got := answers(append(held, slow), "reader"); got != strings.TrimSpace(strings.Repeat("200 ", 8)) {
			t.Errorf("the connections with a token, and a slow one from another address, get %s", got)
		}
	})
}

func TestOneTokenDoesNotHoldAllPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLobby(t)
		first, got := l.hold(9, "reader")
		if got != "200 200 200 200 200 200 200 200 429" || get(l.dial("10.0.0.2"), "/healthz", "") != 200 {
			t.Errorf("the first token gets %s", got)
		}
		second, got := l.hold(5, "admin")
		if got != "200 200 200 200 429" {
			t.Errorf("the second token gets %s", got)
		}
		if got := answers(first[:8], "reader"); got != "0 0 0 0 200 200 200 200" {
			t.Errorf("afterwards the first token gets %s", got)
		}
		for _, c := range append(first, second...) {
			c.Close()
		}
		synctest.Wait()
		if _, got := l.hold(8, "reader"); strings.Count(got, "200") != 8 {
			t.Errorf("after all were closed: %s", got)
		}
	})
}

func TestRemovedTokenLosesItsPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLobby(t)
		l.hold(8, "reader")
		if err := l.SetTokens("admin", ""); err != nil {
			t.Fatal(err)
		}
		if _, got := l.hold(8, "admin"); strings.Count(got, "200") != 8 {
			t.Errorf("the other token gets %s", got)
		}
	})
}

func TestWithoutTokensOneHostDoesNotHoldAllPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lobbyWith(t, "", "")
		l.hold(8, "")
		if status := get(l.dial("10.0.0.99"), "/v1/groups", ""); status != 200 {
			t.Errorf("another host gets %d", status)
		}
	})
}

func TestIdleConnectionOutlastsALoadBalancers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held, _ := newLobby(t).hold(1, "reader")
		time.Sleep(2 * time.Minute)
		if got := answers(held, "reader"); got != "200" {
			t.Errorf("after two minutes: %s", got)
		}
		time.Sleep(3 * time.Minute)
		if got := answers(held, "reader"); got != "0" {
			t.Errorf("after three minutes: %s", got)
		}
	})
}
