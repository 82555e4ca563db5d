package compare

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/streamnet"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// suffers implements Contestant.Suffers for InProcess. Nodes in this process cannot be
// killed or paused.
func (p InProcess) suffers(fault string, _ Work) string {
	switch fault {
	case "cut-leader", "cut-one-way", "slow-network", "transfer", "switch-engine":
		return ""
	case "slow-disk":
		if p.Driver.Features.DiskFaults {
			return ""
		}
		return "it does not support framework.DiskFaults"
	}
	return "its nodes are in this process: compare node processes, or choose cut-leader, cut-one-way, slow-disk, slow-network, transfer or switch-engine"
}

// Break implements Breakable.
func (c *localCluster) Break(ctx context.Context, fault string, onFault func()) (func(context.Context) error, error) {
	if fault == "switch-engine" {
		there, back := client.SwitchOptions{Engine: twinName, Options: c.options}, client.SwitchOptions{Engine: driverName, Options: c.options}
		return switcher{c.addrs(), c.tls, there, back}.leave(ctx, onFault)
	}
	s, err := c.nodes[0].Node.GroupStatus(ctx, groupName)
	if err != nil {
		return nil, err
	}
	var leader, follower *localNode
	for _, n := range c.nodes {
		if n.Info.ID == s.Leader {
			leader = n
		} else {
			follower = n
		}
	}
	if leader == nil {
		return nil, errors.New("the group has no leader")
	}
	onFault()
	link := c.work.link(fault == "slow-network")
	switch fault {
	case "cut-leader":
		link.Cut = streamnet.BothWays
		c.links(leader, link)
	case "cut-one-way":
		link.Cut = streamnet.FromNode
		c.links(leader, link)
	case "slow-network":
		for _, n := range c.nodes {
			c.links(n, link)
		}
	case "slow-disk":
		leader.disk.Set(engine.DiskFault{Slow: micros(c.work.SyncUS) + slowSync})
	case "transfer":
		return nil, leader.Node.Transfer(ctx, groupName, string(follower.Info.ID))
	}
	return func(context.Context) error { c.heal(); return nil }, nil
}

// heal gives all links and disks the work's conditions, without any fault.
func (c *localCluster) heal() {
	for _, n := range c.nodes {
		c.links(n, c.work.link(false))
		n.disk.Set(engine.DiskFault{Slow: micros(c.work.SyncUS)})
	}
}

// links sets a fault on all connections of a node.
func (c *localCluster) links(n *localNode, f streamnet.LinkFault) {
	for _, o := range c.nodes {
		if o != n {
			n.Faults.Set(o.Info.ID, f)
		}
	}
}

// Whole implements Breakable.
func (c *localCluster) Whole(ctx context.Context) error {
	var want uint64
	for {
		s, err := c.nodes[0].Node.GroupStatus(ctx, groupName)
		here := 0
		for _, r := range s.Replicas {
			if want == 0 && r.Node == s.Leader {
				want = r.Number
			}
		}
		for _, r := range s.Replicas {
			if want > 0 && r.Reachable && r.Number >= want {
				here++
			}
		}
		if err == nil && here == len(c.nodes) {
			return nil
		}
		if !notify.Sleep(ctx, 20*time.Millisecond) {
			return errors.Join(err, fmt.Errorf("%d of %d replicas have caught up: %s", here, len(c.nodes), strings.Join(s.Problems, "; ")))
		}
	}
}
