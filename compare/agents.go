package compare

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// Agents is an engine whose nodes are processes on this computer, as in production:
// `diarchy agent`, with the engine's own timeouts.
type Agents struct {
	// Name is the engine's name in the results.
	Name string
	// Program is the path of the diarchy binary.
	Program string
	// Driver, Durability and Options are the group's engine, durability and options.
	Driver, Durability string
	Options            map[string]string
	// Implementation is the driver that Program knows by the name Driver. The fault "power-cut" needs it,
	// and its features tell what cannot be measured.
	Implementation engine.Driver
	// Timeouts are the engine's default timeouts. The results show them if Options set no
	// timeouts.
	Timeouts map[string]string
	// Plugins are the plugin blocks for every node's configuration.
	Plugins string
}

// groupName is the name of the group under test.
const groupName = "compared"

const startWithin = 60 * time.Second

// Contestant returns the engine as a contestant.
func (a Agents) Contestant() Contestant {
	return Contestant{
		Engine: Engine{Name: a.Name, Settings: settingsOf(a.Driver, a.Durability, a.Options, a.Timeouts)}, Start: a.start, Suffers: a.suffers,
		Applies:  a.applies,
		timeouts: timeoutsOf(a.Driver, a.Options, a.Timeouts), hasSites: true, traces: true, group: a.group,
		local: &InProcess{Driver: a.Implementation, Durability: a.Durability, Options: a.Options},
	}
}

// applies is the value of Contestant.Applies for Agents.
func (a Agents) applies(w Work) string {
	if w.Layout == nil || len(w.Layout.places()) < 2 || !a.Implementation.Features.NoTransfer {
		return ""
	}
	return noTransfer + ", so neither the latencies for each place of the leader nor the loss of the leader's site can be measured: " +
		"leave out the engine or --sites, or give it leadership transfer, which for a protocol of the kit is the method Campaign"
}

// settingsOf returns a group's settings, to show in the results.
func settingsOf(driver, durability string, options, timeouts map[string]string) map[string]string {
	s := map[string]string{"engine": driver, "durability": cmp.Or(durability, "disk")}
	maps.Copy(s, timeouts)
	maps.Copy(s, options)
	return s
}

// agentCluster is a cluster of node processes.
type agentCluster struct {
	nodes *dev.Cluster
	work  Work
	tls   *tls.Config // for clients; nil without TLS
	// own has the settings with which the group was created.
	own client.SwitchOptions
	// away has the nodes that a fault has stopped.
	away []*dev.Node
	// clientLinks has the links from each site's clients to the nodes, which are named by their addresses. It is nil without a layout.
	clientLinks map[string]*streamnet.Faults
}

func (a Agents) start(ctx context.Context, dir string, w Work) (Cluster, error) {
	certs, err := newCertificates(dir, w)
	if err != nil {
		return nil, err
	}
	nodes, err := dev.NewCluster(dev.ClusterConfig{
		Binary: a.Program, Dir: dir, Nodes: w.Nodes, AnyPorts: true, LogLevel: "warn", Faults: w.injects(), OwnTimeouts: !w.equalTimeouts,
		BlocksOf: func(i int) string { return w.zoneSetting(i) + a.Plugins + "\n" + a.group(w) + certs.block(i) },
		TLS:      certs.client, GossipTiming: w.gossipTiming(), Founders: w.voters(), Recorder: w.recorder,
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	c := &agentCluster{nodes: nodes, work: w, tls: certs.client, own: client.SwitchOptions{Engine: a.Driver, Durability: a.Durability, Options: a.Options}}
	err = c.start(ctx, slices.DeleteFunc(slices.Clone(nodes.Nodes), c.isStandby)...)
	if err == nil && w.Layout != nil {
		err = c.spreadOut(ctx)
	}
	if err == nil && w.Modelled() { // only now do the nodes have ids, by which links are named
		err = c.setLinks(false)
		for _, n := range nodes.Nodes {
			err = errors.Join(err, c.setDisk(n, 0))
		}
	}
	if err == nil {
		_, err = nodes.AwaitGroup(ctx, groupName, dev.AllRunning(w.Nodes))
	}
	if err != nil {
		nodes.Kill()
		return nil, errors.Join(context.Cause(ctx), err)
	}
	return c, nil
}

// setLinks gives all links the work's round trip and loss. If slow is true, it adds the fault
// slow-network.
func (c *agentCluster) setLinks(slow bool) error {
	f := c.work.link(slow)
	return c.nodes.SlowNetwork(f.Delay, f.Jitter, f.Loss)
}

// setDisk makes a node's syncs take the work's time and some more. It ends other faults of the disk.
func (c *agentCluster) setDisk(n *dev.Node, more time.Duration) error {
	return c.nodes.SetDisk(n, dev.DiskFault{Slow: micros(c.work.SyncUS) + more, IOPS: c.work.IOPS})
}

// group returns the configuration block of the group under test.
func (a Agents) group(w Work) string {
	var options []string
	for _, k := range slices.Sorted(maps.Keys(a.Options)) {
		options = append(options, k+" = "+dev.Quote(a.Options[k]))
	}
	text := fmt.Sprintf("group %s {\n  engine     = %s\n  machine    = %s\n  replicas   = %d\n",
		dev.Quote(groupName), dev.Quote(a.Driver), dev.Quote(w.Machine), w.voters())
	if a.Durability != "" {
		text += "  durability = " + dev.Quote(a.Durability) + "\n"
	}
	if len(options) > 0 {
		text += "  options    = { " + strings.Join(options, ", ") + " }\n"
	}
	return text + "}\n"
}

// Client implements Cluster.
func (c *agentCluster) Client() (Client, error) {
	if l := c.work.Layout; l != nil {
		return c.clientsIn(l.topology().Clients)
	}
	return newGroupClient(groupName, client.Config{Addresses: c.addrs(), TLS: c.tls})
}

func (c *agentCluster) addrs() []string { return c.nodes.ClientAddrs() }

// Trouble implements Cluster.
func (c *agentCluster) Trouble() string {
	for _, n := range c.nodes.Nodes {
		if n.Ended() && !slices.Contains(c.away, n) {
			return fmt.Sprintf("node %s stopped unexpectedly (%v); the last line of its log: %s", n.Name, n.Process().Err(), strings.TrimSpace(n.LastLines(1)))
		}
	}
	return ""
}

// Close implements Cluster. It kills the nodes, because their data is not needed any more.
func (c *agentCluster) Close(context.Context) error {
	c.nodes.Kill()
	return nil
}
