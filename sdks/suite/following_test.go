//go:build unix

package suite

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// A site is a real client port in front of one node, so that a test decides what it says of its cluster.
type site struct {
	service.Service
	model *servertest.Cluster
	port  string
	relay *relay

	cluster     byte
	incarnation atomic.Uint32
	listed      atomic.Pointer[site] // a further node in its list
	listings    atomic.Int32         // the lists that have had that node
}

func startSite(t *testing.T, cluster byte) *site {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	s := &site{model: servertest.New(t, 1), port: l.Addr().String(), cluster: cluster}
	s.Service, s.relay = s.model.Node(0), startRelay(t, s.port)
	srv, err := server.New(server.Config{Service: s})
	check(t, err)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { s.relay.lead(""); _ = srv.Close(t.Context()) })
	return s
}

func (s *site) Incarnation() uint32 { return s.incarnation.Load() }

func (s *site) Self() service.NodeInfo {
	return service.NodeInfo{ClientAddr: s.relay.addr, Cluster: engine.UUID{s.cluster}}
}

func (s *site) Nodes(context.Context) ([]service.NodeInfo, error) {
	if other := s.listed.Load(); other != nil {
		s.listings.Add(1)
		return []service.NodeInfo{s.Self(), other.Self()}, nil
	}
	return []service.NodeInfo{s.Self()}, nil
}

func atSite(op string, timeout float64) request {
	return request{Op: op, Group: servertest.GroupName, Name: "w", Key: "k", Timeout: timeout}
}

func oldSite(t *testing.T, c *cluster) {
	for name, hear := range map[string]func(_ *driver, standby *site){
		"from a greeting": func(d *driver, standby *site) {
			standby.incarnation.Store(1)
			d.do(atSite("put", 0))
		},
		"from an open stream": func(d *driver, standby *site) {
			for range 10 {
				d.do(atSite("put", 0))
			}
			standby.incarnation.Store(1)
			d.do(atSite("put", 0))
		},
		"from an open watch": func(d *driver, standby *site) {
			d.do(atSite("put", 0))
			d.do(atSite("watch", 0))
			d.next("w")
			standby.incarnation.Store(1)
			startDriver(d.t, goCommand(), settings{Addresses: []string{standby.port}}).do(atSite("put", 0))
			d.next("w")
		},
	} {
		t.Run(name, func(t *testing.T) {
			old, standby := startSite(t, 1), startSite(t, 1)
			old.relay.lead("")
			d := startDriver(t, c.command, settings{Addresses: []string{old.relay.addr, standby.relay.addr}})
			hear(d, standby)
			standby.relay.lead("")
			old.relay.lead(old.port)
			eventually.True(t, "the error says what to do", func() bool {
				a := d.begin(atSite("get", 1))()
				equal(t, mark.Unsafe+"the old site has answered", a.Code == "", false)
				return a.Code == "superseded" && strings.Contains(a.Message, "on purpose")
			})
			d.fails(atSite("put", 0.3), "", "no")
			equal(t, mark.Unsafe+"the commands on the old site", old.model.Number(), 0)

			old.incarnation.Store(1) // its link is back
			d.do(atSite("get", 0))
		})
	}
}

// The client has only the standby's address, and has found the old site through it.
func failoverElsewhere(t *testing.T, c *cluster) {
	old, standby := startSite(t, 1), startSite(t, 1)
	standby.listed.Store(old)
	d := startDriver(t, c.command, settings{Addresses: []string{standby.relay.addr}})
	eventually.True(t, "the client uses the old site", func() bool {
		standby.relay.lead(standby.port)
		for range 20 { // the Go client gets the list meanwhile
			d.do(atSite("get", 0))
		}
		standby.relay.lead("")
		return d.begin(atSite("put", 2))().Code == ""
	})
	standby.incarnation.Store(1)
	standby.relay.lead(standby.port)
	eventually.True(t, "the client has moved to the new site", func() bool { return d.do(atSite("get", 0)).Number == 0 })
}

// The client only watches, so it never has a reason to connect again before its only node is gone.
func replacedServer(t *testing.T, c *cluster) {
	first, second := startSite(t, 1), startSite(t, 1)
	d := startDriver(t, c.command, settings{Addresses: []string{first.relay.addr}})
	d.do(atSite("put", 0))
	d.do(atSite("watch", 0))
	d.next("w")
	first.listed.Store(second)
	// The second request shows that the first was answered.
	eventually.True(t, "the client renews its list", func() bool { return first.listings.Load() > 1 || second.relay.used() })
	first.relay.lead("")
	equal(t, "the revision on the new server", d.do(atSite("get", 0)).Number, 0)
}

func watchWithoutNodes(t *testing.T, c *cluster) {
	only := startSite(t, 1)
	d := startDriver(t, c.command, settings{Addresses: []string{only.relay.addr}})
	d.do(atSite("put", 0))
	d.do(atSite("watch", 0))
	d.next("w")
	equal(t, "what follows the existing key", d.do(atSite("next", 0)).Kind, "progress")
	only.relay.lead("")
	next := d.begin(atSite("next", 0))
	eventually.True(t, "the watch is reported", func() bool { return d.hasLogged("a watch reaches no node") })
	only.relay.lead(only.port)
	d.do(atSite("put", 0))
	succeeded(t, next())
}
