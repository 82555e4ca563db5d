package framework

import "context"

// StopReplicas is the first half of Close: each replica finishes its accepted commands, hands
// leadership over and stops for good. The node goes on forwarding, so requests that wait for other
// nodes still get their answers. A program calls it before it waits for its own clients, and calls
// Close afterwards.
func (n *Node) StopReplicas(ctx context.Context) {
	for _, r := range n.replicas.all().byID { // at once: the reconciler may be waiting for a disk that hangs
		r.halt(ctx)
	}
	n.stopReconciling()
	n.replicas.close(ctx)
}
