package client

import "time"

// Behind a load balancer or a tunnel, the addresses that nodes advertise may be unreachable. So a learned address is
// unproven until a connection to it has worked. The client makes that connection in the background, and meanwhile
// lets the nodes that it reaches forward. A call waits for an unproven address only after it has failed elsewhere, or
// if all other nodes are silent, and never for one that has failed before.

// isProven reports whether the address is configured, or has worked.
func (n *node) isProven() bool { return n.configured || n.worked.Load() }

// isPreferred reports whether a call's first attempt may go to the node.
func (n *node) isPreferred() bool { return n.isProven() && n.silence() == 0 }

// isAvoided reports whether calls leave the node to background probes.
func (n *node) isAvoided() bool { return n.silence() > 0 || !n.isProven() && n.failed.Load() }

// nodeAt returns the i-th known node, or a substitute. Clients start at a random index, so that many clients
// spread over the nodes. With "explore", the result may be an address that was never tried.
func (c *Client) nodeAt(i uint32, explore bool) (*node, *Error) {
	c.mu.Lock()
	n, e := c.nodeLocked(c.addrLocked(int(i) % c.nodeCountLocked()))
	c.mu.Unlock()
	if e != nil || n.isPreferred() || explore && !n.isAvoided() {
		return n, e
	}
	if !n.isProven() {
		n.probeSeldom()
	}
	tiers := []func(*node) bool{(*node).isPreferred, func(n *node) bool { return !n.isAvoided() }, (*node).isProven}
	if explore {
		tiers = tiers[1:]
	}
	for _, fits := range tiers {
		if nodes := c.nodesWhere(fits); len(nodes) > 0 {
			return nodes[int(i)%len(nodes)], nil
		}
	}
	return nil, errClosed
}

// nodesWhere returns the known nodes that pass a test, or none if the client is closed.
func (c *Client) nodesWhere(fits func(*node) bool) (nodes []*node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.nodeCountLocked() {
		if n, e := c.nodeLocked(c.addrLocked(i)); e == nil && fits(n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// probeAvoided tests in the background whether the avoided nodes answer now. Nothing else would find out,
// although they may be the only nodes that can serve.
func (c *Client) probeAvoided() {
	for _, n := range c.nodesWhere((*node).isAvoided) {
		n.probe()
	}
}

// avoidUnproven is called when an unproven address has cost a call time. The others are likely behind the same
// firewall, so they are all tested at once.
func (c *Client) avoidUnproven() {
	for _, n := range c.nodesWhere(func(n *node) bool { return !n.isProven() }) {
		n.failed.Store(true)
		n.probe()
	}
}

// probeSeldom is the method probe for a client whose calls succeed without this node.
func (n *node) probeSeldom() {
	now, due := time.Now().UnixNano(), n.probeDue.Load()
	if now >= due && n.probeDue.CompareAndSwap(due, now+int64(forwardFor)) {
		n.probe()
	}
}

// redialAfter is the least age of a connection that is replaced because its node cannot serve.
const redialAfter = 2 * time.Second

// redialSole is called when a node cannot serve. If only one address works, it may be a load balancer's, which passes a
// new connection to another node. Calls in flight keep the old one.
func (c *Client) redialSole() {
	nodes := c.nodesWhere((*node).isProven)
	if len(nodes) != 1 || !c.hasOthers() {
		return
	}
	n := nodes[0]
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cur != nil && time.Since(n.cur.openedAt) >= redialAfter && (n.previous == nil || !n.previous.alive()) {
		n.cur.retired.Store(true)
	}
}
