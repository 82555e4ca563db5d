package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// roundTrip is the distance between zones.
const roundTrip = 80 * time.Millisecond

// zones is real nodes in a bubble: n1 in zone z1, and so on. The group "kv" has a replica on each of the first
// three, and n1 leads it.
type zones struct {
	*noderig.Cluster
	t     *testing.T
	hangs atomic.Value // the name of a node whose machines answer no query
}

// signingMachine answers the query "who" with the name of its node.
type signingMachine struct {
	fsm.Machine
	z    *zones
	node string
}

func (m signingMachine) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if m.z.hangs.Load() == m.node {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if string(q.Data) == "who" {
		return []byte(m.node), nil
	}
	return m.Machine.Query(ctx, q)
}

// inZones runs a test whose clients are beside the node "near", and far from the others.
func inZones(t *testing.T, near string, test func(*testing.T, *zones)) {
	synctest.Test(t, func(t *testing.T) {
		z := &zones{Cluster: noderig.New(t), t: t}
		names := []string{"n1", "n2", "n3", "n4"}
		for i, name := range names {
			z.Serve(framework.NodeConfig{
				Name: name, Zone: fmt.Sprint("z", i+1), Engines: map[string]engine.Driver{"vsr": vsrengine.Driver()}, SystemEngine: "vsr",
				Machines: func(string, string) (fsm.Factory, error) {
					return func(context.Context) (fsm.Machine, error) { return signingMachine{kv.New(), z, name}, nil }, nil
				},
			}, server.Config{Version: "test"})
		}
		z.Form()
		admin := z.client("")
		eventually.NoError(t, "the nodes have their zones", func() error {
			nodes, err := z.Running()[0].Node.Nodes(t.Context())
			for _, n := range nodes {
				if n.Zone == "" {
					err = errors.New(n.Name + " has none")
				}
			}
			return err
		})
		z.create("kv")
		eventually.NoError(t, "n1 leads", func() error { return admin.Group("kv").Transfer(t.Context(), "n1") })
		for i, a := range names {
			for _, b := range names[:i] {
				z.SetRoundTrip(a, b, roundTrip)
			}
			if a != near {
				z.SetRoundTrip(a, "client", roundTrip)
			}
		}
		time.Sleep(5 * time.Second) // until the nodes are used to the distance
		test(t, z)
	})
}

func (z *zones) create(group string) {
	z.t.Helper()
	spec := service.GroupSpec{Name: group, Engine: "vsr", Machine: "builtin:kv", Replicas: 3}
	for _, m := range z.Running()[:3] {
		spec.Nodes = append(spec.Nodes, m.Info.ID)
	}
	if _, err := z.Running()[0].Node.Ensure(z.t.Context(), spec); err != nil {
		z.t.Fatal(err)
	}
}

// client returns a client that is told only of n1.
func (z *zones) client(zone string) *client.Client {
	z.t.Helper()
	c, err := client.New(client.Config{Addresses: []string{z.Running()[0].Info.ClientAddr}, Zone: zone, Dial: z.Dial})
	if err != nil {
		z.t.Fatal(err)
	}
	z.t.Cleanup(func() { _ = c.Close() })
	return c
}

// expect reads, and checks which node's machine answers, and within how much simulated time. "" is any node.
func (z *zones) expect(g *client.Group, level client.Consistency, node string, within time.Duration) {
	z.t.Helper()
	start := time.Now()
	a, err := g.Query(z.t.Context(), []byte("who"), client.ReadOptions{Consistency: level})
	if took := time.Since(start); err != nil || node != "" && string(a.Value) != node || took > within {
		z.t.Fatalf("a %s read was answered by %q after %s (%v), expected %q within %s", level, a.Value, took, err, node, within)
	}
}

func TestReadsGoToTheClientsZone(t *testing.T) {
	inZones(t, "n3", func(t *testing.T, z *zones) {
		c := z.client("z3")
		g := c.Group("kv")
		z.expect(g, client.Stale, "n3", time.Second) // the first read too
		z.expect(g, client.Stale, "n3", roundTrip/10)
		z.expect(g, client.FromLeader, "n1", time.Second)
		z.expect(g, client.Linearizable, "", time.Second)
		if _, err := g.Query(t.Context(), []byte("nonsense"), client.ReadOptions{}); client.CodeOf(err) != "invalid" {
			t.Errorf("a bad query: %v", err)
		}

		z.create("new")
		eventually.True(t, "a new group is read in the zone", func() bool {
			a, _ := c.Group("new").Query(t.Context(), []byte("who"), client.ReadOptions{Consistency: client.Stale})
			return string(a.Value) == "n3"
		})
		for _, zone := range []string{"z4", "nowhere"} { // without a replica, and without a node
			z.expect(z.client(zone).Group("kv"), client.Linearizable, "", 2*time.Second)
		}
	})
}

func TestReadsLeaveAZoneThatFailsAndComeBack(t *testing.T) {
	for name, fail := range map[string]func(*zones) (heal func()){
		"silent":  func(z *zones) func() { return z.Cut([]string{"n3"}, []string{"client"}) },
		"cut off": func(z *zones) func() { return z.Cut([]string{"n3"}, []string{"n1", "n2", "n4"}) },
		"stopped": func(z *zones) func() { z.Stop(z.Running()[2]); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			inZones(t, "n3", func(t *testing.T, z *zones) {
				g := z.client("z3").Group("kv")
				z.expect(g, client.FromLeader, "n1", time.Second)
				z.expect(g, client.Stale, "n3", time.Second)
				heal := fail(z)
				z.expect(g, client.Linearizable, "n1", time.Second+3*roundTrip)
				z.expect(g, client.Linearizable, "n1", 3*roundTrip)
				if heal == nil {
					return
				}
				heal()
				eventually.True(t, "reads are back in the zone", func() bool {
					a, _ := g.Query(t.Context(), []byte("who"), client.ReadOptions{Consistency: client.Stale})
					return string(a.Value) == "n3"
				})
			})
		})
	}
}

func TestReadsWithShortDeadlinesLeaveAZoneThatHoldsThem(t *testing.T) {
	inZones(t, "n3", func(t *testing.T, z *zones) {
		g := z.client("z3").Group("kv")
		z.expect(g, client.FromLeader, "n1", time.Second)
		z.expect(g, client.Stale, "n3", time.Second)
		z.Cut([]string{"n3"}, []string{"n1", "n2", "n4"})
		ctx, cancel := context.WithTimeout(t.Context(), 3*roundTrip)
		defer cancel()
		if _, err := g.Query(ctx, []byte("who"), client.ReadOptions{}); client.HappenedOf(err) != client.No || err == nil {
			t.Fatalf("a read at a node without peers: %v", err)
		}
		z.expect(g, client.Linearizable, "n1", 3*roundTrip)
		z.expect(g, client.Stale, "n3", roundTrip/10)
	})
}

func TestStaleReadAtTheFirstAddress(t *testing.T) {
	inZones(t, "n1", func(t *testing.T, z *zones) {
		for i := range 12 { // each client begins at a random node
			node := z.Running()[i%3].Info
			c, err := client.New(client.Config{Addresses: []string{node.ClientAddr}, Dial: z.Dial})
			if err != nil {
				t.Fatal(err)
			}
			for range 2 {
				a, err := c.Group("kv").Query(t.Context(), []byte("who"), client.ReadOptions{Consistency: client.Stale, AtFirstAddress: true})
				if string(a.Value) != node.Name {
					t.Errorf("%q answered for %s: %v", a.Value, node.Name, err)
				}
				time.Sleep(time.Second) // the client learns of the other nodes
			}
			c.Close()
		}
	})
}
