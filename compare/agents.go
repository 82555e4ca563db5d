package compare

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/lab/dev"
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
		timeouts: timeoutsOf(a.Driver, a.Options, a.Timeouts),
	}
}

// settingsOf returns a group's settings, to show in the results.
func settingsOf(driver, durability string, options, timeouts map[string]string) map[string]string {
	s := map[string]string{"engine": driver, "durability": "disk"}
	if durability != "" {
		s["durability"] = durability
	}
	maps.Copy(s, timeouts)
	maps.Copy(s, options)
	return s
}

// agentCluster is a cluster of node processes.
type agentCluster struct {
	nodes   *dev.Cluster
	machine string
	// away is the node that a fault has stopped.
	away *dev.Node
}

func (a Agents) start(ctx context.Context, dir string, w Work) (Cluster, error) {
	nodes, err := dev.NewCluster(dev.ClusterConfig{
		Binary: a.Program, Dir: dir, Nodes: w.Nodes, AnyPorts: true, LogLevel: "warn", Blocks: a.Plugins + a.group(w), Faults: w.injectable, OwnTimeouts: !w.equalTimeouts,
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	err = nodes.Start(ctx)
	if err == nil {
		_, err = nodes.AwaitGroup(ctx, groupName, dev.AllRunning(w.Nodes))
	}
	if err != nil {
		nodes.Kill()
		return nil, errors.Join(context.Cause(ctx), err)
	}
	return &agentCluster{nodes: nodes, machine: w.Machine}, nil
}

// group returns the configuration block of the group under test.
func (a Agents) group(w Work) string {
	var options []string
	for _, k := range slices.Sorted(maps.Keys(a.Options)) {
		options = append(options, k+" = "+dev.Quote(a.Options[k]))
	}
	text := fmt.Sprintf("\ngroup %s {\n  engine   = %s\n  machine  = %s\n  replicas = %d\n  options  = { %s }\n",
		dev.Quote(groupName), dev.Quote(a.Driver), dev.Quote(w.Machine), w.Nodes, strings.Join(options, ", "))
	if a.Durability != "" {
		text += "  durability = " + dev.Quote(a.Durability) + "\n"
	}
	return text + "}\n"
}

// Client implements Cluster.
func (c *agentCluster) Client() (Client, error) {
	var addrs []string
	for _, n := range c.nodes.Nodes {
		addrs = append(addrs, n.ClientAddr())
	}
	return newGroupClient(groupName, addrs)
}

// Trouble implements Cluster.
func (c *agentCluster) Trouble() string {
	for _, n := range c.nodes.Nodes {
		if n.Ended() && n != c.away {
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
