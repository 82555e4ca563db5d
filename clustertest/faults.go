package clustertest

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// Kill crashes nodes. They hand over no leadership, and answer no request in flight. Their disks keep all that was written.
func (c *Cluster) Kill(nodes ...string) {
	c.t.Helper()
	c.logf("kill %s", strings.Join(nodes, ", "))
	var all sync.WaitGroup
	for _, n := range c.named(nodes) {
		all.Go(n.kill)
	}
	all.Wait()
}

// Restart starts nodes from their disks, with new state machines. It first kills those that are running. It does not
// wait for them to catch up.
func (c *Cluster) Restart(nodes ...string) {
	c.t.Helper()
	c.logf("restart %s", strings.Join(nodes, ", "))
	for _, n := range c.named(nodes) {
		n.kill()
		c.start(n)
	}
}

// Partition cuts the given nodes off from all other nodes, until [Cluster.Heal]. Clients still reach both sides.
func (c *Cluster) Partition(nodes ...string) {
	c.t.Helper()
	c.logf("partition %s", strings.Join(nodes, ", "))
	c.partitions++
	for _, n := range c.named(nodes) {
		n.side.Store(c.partitions)
	}
	c.connectSides()
}

// connectSides lets each node reach exactly those on its own side.
func (c *Cluster) connectSides() {
	for _, n := range c.nodes {
		for _, other := range c.nodes {
			if id := other.process.Load().Info.ID; n.side.Load() == other.side.Load() {
				n.links.Heal(id)
			} else {
				n.links.Cut(id, streamnet.BothWays)
			}
		}
	}
}

// Disconnect cuts a client of [Cluster.NewClient] off from all nodes, until [Cluster.Heal]. To the cluster it has
// crashed: its sessions with a timeout expire.
func (c *Cluster) Disconnect(cl *client.Client) {
	c.t.Helper()
	conns := c.clients.all()[cl]
	if conns == nil {
		c.t.Fatal("clustertest: Disconnect needs a client from this cluster's NewClient")
	}
	c.logf("disconnect a client")
	conns.Sever()
}

// LoseReply loses the reply to the next command, after that command has been executed. The client gets
// [client.ErrOutcomeUnknown], as from a broken connection. In a session it then retries, and its caller notices nothing.
func (c *Cluster) LoseReply() {
	c.t.Helper()
	c.logf("lose the next reply")
	c.replies.mu.Lock()
	defer c.replies.mu.Unlock()
	c.replies.next++
}

// LoseReplies returns at once, and loses the replies to all commands and their retries for the time d. Queries still work.
// If d exceeds your code's timeout, that code sees a command fail that was executed.
func (c *Cluster) LoseReplies(d time.Duration) {
	c.t.Helper()
	c.logf("lose all replies for %s", d)
	c.replies.mu.Lock()
	defer c.replies.mu.Unlock()
	c.replies.until = time.Now().Add(d)
}

// Heal ends all partitions, disconnections and losses of replies. It restarts no node.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.logf("heal the network")
	c.heal()
}

func (c *Cluster) heal() {
	for _, n := range c.nodes {
		n.side.Store(0)
	}
	c.connectSides()
	for _, conns := range c.clients.all() {
		conns.Admit()
	}
	c.replies.mu.Lock()
	defer c.replies.mu.Unlock()
	c.replies.next, c.replies.until = 0, time.Time{}
}

// endFaults heals the network, and restarts the nodes that are down.
func (c *Cluster) endFaults() {
	c.t.Helper()
	c.heal()
	for _, n := range c.nodes {
		if !n.running.Load() {
			c.start(n)
		}
	}
}

// replies decides which replies are lost.
type replies struct {
	mu    sync.Mutex
	next  int
	until time.Time
}

func (r *replies) filter(receipt service.Receipt, err error) (service.Receipt, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || r.next == 0 && !time.Now().Before(r.until) {
		return receipt, err
	}
	r.next = max(0, r.next-1)
	return service.Receipt{}, engine.ErrMaybe.Because("the command may have happened: the test cluster has lost its reply")
}

// lossy is a node as its client port sees it.
type lossy struct {
	*framework.Node
	replies *replies
}

func (l lossy) Propose(ctx context.Context, group string, command service.Command) (service.Receipt, error) {
	return l.replies.filter(l.Node.Propose(ctx, group, command))
}

func (l lossy) ProposeAsync(ctx context.Context, group string, commands []service.Command, done func(int, service.Receipt, error)) {
	l.Node.ProposeAsync(ctx, group, commands, func(i int, receipt service.Receipt, err error) {
		receipt, err = l.replies.filter(receipt, err)
		done(i, receipt, err)
	})
}
