package compare

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/topology"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// sited is a Cluster that runs on a Layout.
type sited interface {
	// clientsIn returns a new client that sends each site's share of the operations from there.
	clientsIn(sites []topology.Clients) (Client, error)
	// leadFrom moves the leadership to a site, unless it is there.
	leadFrom(ctx context.Context, site string) error
	// leaderSite returns where the leader is now, or "" if there is none.
	leaderSite(ctx context.Context) string
}

// gossipTiming returns a setting under which gossip takes no distant node for dead. "local" waits 500 ms for an answer.
func (w Work) gossipTiming() string {
	if w.Layout != nil && w.Layout.longestRTT() > 200*time.Millisecond {
		return "lan"
	}
	return "local"
}

// zoneSetting returns the line of the i-th node's configuration that names its site.
func (w Work) zoneSetting(i int) string {
	if w.Layout == nil {
		return ""
	}
	return "zone = " + dev.Quote(w.Layout.nodes()[i]) + "\n"
}

// siteOf returns a node's site. Without a layout, each node is a site of its own.
func (c *agentCluster) siteOf(n *dev.Node) string {
	if c.work.Layout == nil {
		return n.Name
	}
	return c.work.Layout.nodes()[slices.Index(c.nodes.Nodes, n)]
}

func (c *agentCluster) nodesIn(site string) []*dev.Node {
	return slices.DeleteFunc(slices.Clone(c.nodes.Nodes), func(n *dev.Node) bool { return c.siteOf(n) != site })
}

func (c *agentCluster) isStandby(n *dev.Node) bool {
	return c.work.Layout != nil && c.work.Layout.site(c.siteOf(n)).Standby
}

// inItsRole reports whether a replica votes, or learns, as its site asks.
func (c *agentCluster) inItsRole(r *pb.ReplicaStatus) bool {
	i := slices.IndexFunc(c.nodes.Nodes, func(n *dev.Node) bool { return n.Name == r.GetName() })
	return i >= 0 && c.isStandby(c.nodes.Nodes[i]) == (r.GetSuffrage() != "voter")
}

// spreadOut turns a cluster whose voters have just started into its layout. The distances come last, so that the moves are quick.
func (c *agentCluster) spreadOut(ctx context.Context) error {
	l := c.work.Layout
	if len(l.standby()) > 0 {
		if err := c.makeStandby(ctx); err != nil {
			return fmt.Errorf("make the standby: %w", err)
		}
	}
	c.clientLinks = map[string]*streamnet.Faults{}
	for _, s := range l.Sites {
		c.clientLinks[s.Name] = streamnet.NewFaults()
	}
	c.setClientLinks(nil)
	return c.setDistances(nil)
}

// setDistances gives each pair of nodes the round trip of the layout, if there is one. Those of a slow node, which may
// be nil, are longer.
func (c *agentCluster) setDistances(slow *dev.Node) error {
	return c.nodes.SetDistances(func(a, b *dev.Node) (d time.Duration) {
		if l := c.work.Layout; l != nil {
			d = micros(l.RTTus(c.siteOf(a), c.siteOf(b)))
		}
		if a == slow || b == slow {
			d += slowTrip
		}
		return d
	})
}

// makeStandby does what an operator would do: it starts the standby's nodes when the others have founded the cluster.
// It waits until the group has its learners.
func (c *agentCluster) makeStandby(ctx context.Context) error {
	if _, err := c.nodes.AwaitGroup(ctx, groupName, dev.AllRunning(c.work.voters())); err != nil {
		return err
	}
	for _, site := range c.work.Layout.standby() {
		if err := c.start(ctx, c.nodesIn(site)...); err != nil {
			return err
		}
	}
	admin, err := client.New(client.Config{Addresses: c.addrs(), TLS: c.tls})
	if err != nil {
		return err
	}
	defer admin.Close()
	_, err = c.nodes.AwaitGroup(ctx, groupName, func(s *pb.GroupStatusResponse) error {
		all := s.GetReplicas()
		if len(all) == c.work.Nodes && !slices.ContainsFunc(all, func(r *pb.ReplicaStatus) bool { return !c.inItsRole(r) }) {
			return nil
		}
		err := admin.SetStandby(ctx, c.work.Layout.standby(), false)
		if err == nil {
			_, err = admin.Rebalance(ctx, false) // the cluster would wait before it makes the same moves
		}
		return errors.Join(errors.New("the replicas have not moved yet"), err)
	})
	return err
}

// setClientLinks gives the clients of all sites their distances, and cuts them off from the given nodes. The whole round
// trip is added to the answers, which is the same to a client.
func (c *agentCluster) setClientLinks(cut []*dev.Node) {
	for site, links := range c.clientLinks {
		for _, n := range c.nodes.Nodes {
			f := streamnet.LinkFault{Delay: micros(c.work.Layout.RTTus(site, c.siteOf(n)))}
			if slices.Contains(cut, n) {
				f.Cut = streamnet.BothWays
			}
			links.Set(engine.NodeID(n.ClientAddr()), f)
		}
	}
}

// clientsIn implements sited.
func (c *agentCluster) clientsIn(sites []topology.Clients) (Client, error) {
	out := &spreadClient{sites: sites}
	for _, s := range sites {
		one, err := c.clientIn(s.Site)
		if err != nil {
			return nil, errors.Join(err, out.Close())
		}
		out.clients = append(out.clients, one)
	}
	return out, nil
}

// spreadClient has a client in each of several sites.
type spreadClient struct {
	sites   []topology.Clients
	clients []Client
	sent    atomic.Uint64
}

// Do implements Client. Steps of the golden ratio give each site its share of even a few operations.
func (c *spreadClient) Do(ctx context.Context, op Op) (Answer, error) {
	at, i := float64(c.sent.Add(1)*0x9e3779b97f4a7c15)/(1<<64), 0
	for ; i < len(c.sites)-1 && at >= c.sites[i].Share; i++ {
		at -= c.sites[i].Share
	}
	a, err := c.clients[i].Do(ctx, op)
	a.site = c.sites[i].Site
	return a, err
}

// Close implements Client.
func (c *spreadClient) Close() (err error) {
	for _, one := range c.clients {
		err = errors.Join(err, one.Close())
	}
	return err
}

// clientIn returns a new client in a site. It names its zone, so it reads from a replica there if it can.
func (c *agentCluster) clientIn(site string) (Client, error) {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return c.clientLinks[site].Dial(ctx, engine.NodeID(addr), func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		})
	}
	deadAfter := max(time.Second, 4*c.work.Layout.longestRTT()) // the client's default, unless that is too short for an answer
	return newGroupClient(groupName, client.Config{Addresses: c.addrs(), TLS: c.tls, Zone: site, Dial: dial, DeadAfter: deadAfter})
}

// leadFrom implements sited. It uses a transfer, because place-leader would pass over a node that has just suffered faults.
func (c *agentCluster) leadFrom(ctx context.Context, site string) error {
	ctx, cancel := context.WithTimeout(ctx, wholeWithin)
	defer cancel()
	_, err := c.nodes.AwaitGroup(ctx, groupName, func(s *pb.GroupStatusResponse) error {
		leader, err := c.nodes.Leader(s)
		if err != nil {
			return err
		}
		if c.siteOf(leader) == site {
			return dev.AllRunning(c.work.Nodes)(s)
		}
		_, err = leader.RPC().Transfer(ctx, &pb.TransferRequest{Group: groupName, ToNode: c.nodesIn(site)[0].Name})
		return errors.Join(fmt.Errorf("the leader is still in %s", c.siteOf(leader)), err)
	})
	if err != nil {
		return fmt.Errorf("move the leader to %s: %w", site, err)
	}
	return nil
}

// leaderSite implements sited. It asks each node only about itself, so it waits for none that is lost.
func (c *agentCluster) leaderSite(ctx context.Context) (site string) {
	ctx, cancel := context.WithTimeout(ctx, opWithin)
	defer cancel()
	var term uint64
	for _, n := range c.nodes.Nodes {
		if n.Ended() {
			continue
		}
		s, _ := n.RPC().GroupStatus(ctx, &pb.GroupStatusRequest{Group: groupName, Local: true})
		for _, r := range s.GetReplicas() {
			if r.GetLeader() == r.GetNode() && r.GetTerm() >= term {
				site, term = c.siteOf(n), r.GetTerm()
			}
		}
	}
	return site
}

// loseSite is a power cut. The site's links are cut before its nodes are killed, so nobody gets a reset.
func (v *targets) loseSite(context.Context) (undoFunc, error) {
	lost := v.nodesIn(v.site)
	v.away = lost
	v.onFault()
	v.setClientLinks(lost)
	err := v.nodes.Cut(lost...)
	for _, n := range lost {
		n.Process().Kill()
	}
	return func(ctx context.Context) error {
		v.setClientLinks(nil)
		for _, n := range lost {
			if err := v.nodes.Heal(n); err != nil {
				return err
			}
		}
		return v.start(ctx, lost...)
	}, err
}
