package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// suffers implements Contestant.Suffers for InProcess. Nodes in this process cannot be
// killed or paused.
func (p InProcess) suffers(fault string, _ Work) string {
	if why := lacksTransfer(p.Driver, fault); why != "" {
		return why
	}
	switch fault {
	case "cut-leader", "cut-one-way", "slow-network", "transfer", "switch-engine",
		"forget-connections", "lose-long-packets", "narrow-leader", "flap-leader":
		return ""
	case "slow-disk", "slow-follower":
		if p.Driver.Features.DiskFaults {
			return ""
		}
		return "it does not support engine.DiskFaults"
	}
	return "its nodes are in this process: compare node processes, or choose cut-leader, cut-one-way, slow-disk, slow-follower, slow-network, " +
		"transfer, switch-engine, power-cut, forget-connections, lose-long-packets, narrow-leader or flap-leader"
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
	if fault == "flap-leader" {
		return c.flapLeader(ctx, leader, onFault)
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
		leader.disk.Set(engine.DiskFault{Slow: micros(c.work.SyncUS) + slowSync, IOPS: c.work.IOPS})
	case "slow-follower":
		follower.disk.Set(engine.DiskFault{Slow: micros(c.work.SyncUS) + slowSync, IOPS: c.work.IOPS})
		link.Delay += slowTrip // all of it on the way to the follower
		c.links(follower, link)
	case "forget-connections":
		for _, n := range c.nodes {
			for _, o := range c.others(n) {
				n.Faults.Forget(o.Info.ID)
			}
		}
	case "lose-long-packets":
		for _, o := range c.others(leader) {
			leader.Faults.LimitPackets(o.Info.ID, packetBytesMax)
		}
	case "narrow-leader":
		link.Rate = narrowRate
		for _, o := range c.others(leader) {
			o.Faults.Set(leader.Info.ID, link)
		}
	case "transfer":
		return nil, leader.Node.Transfer(ctx, groupName, string(follower.Info.ID))
	}
	return func(context.Context) error { c.heal(); return nil }, nil
}

func (c *localCluster) flapLeader(ctx context.Context, leader *localNode, onFault func()) (undoFunc, error) {
	if err := leader.Node.PlaceLeader(ctx, groupName, service.LeaderPlace{Node: string(leader.Info.ID)}); err != nil {
		return nil, err
	}
	onFault()
	cut := c.work.link(false)
	cut.Cut = streamnet.BothWays
	err := flap(ctx, func() error { c.links(leader, cut); return nil }, func() error { c.heal(); return nil })
	return func(ctx context.Context) error { return leader.Node.PlaceLeader(ctx, groupName, service.LeaderPlace{}) }, err
}

// heal gives all links and disks the work's conditions, without any fault.
func (c *localCluster) heal() {
	for _, n := range c.nodes {
		n.Faults.Clear()
		c.links(n, c.work.link(false))
		n.disk.Set(engine.DiskFault{Slow: micros(c.work.SyncUS), IOPS: c.work.IOPS})
	}
}

// links sets a fault on all connections of a node.
func (c *localCluster) links(n *localNode, f streamnet.LinkFault) {
	for _, o := range c.others(n) {
		n.Faults.Set(o.Info.ID, f)
	}
}

func (c *localCluster) others(n *localNode) []*localNode {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(o *localNode) bool { return o == n })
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
