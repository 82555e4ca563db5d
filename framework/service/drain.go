package service

// DrainRequest names the node, by name or id.
type DrainRequest struct {
	Node string
	// Shrink removes a replica if no other node can take it.
	Shrink bool
	// Cancel lets the node stay. It gets new replicas again.
	Cancel bool
	// AcceptLoss drains the node although it has the last copy of a state that a revert returns to.
	AcceptLoss bool
}

// DrainReport is the result of one step.
type DrainReport struct {
	// Group is the group whose replica was moved to the node To, or removed if To is empty.
	Group, To string
	// Left is the number of replicas that the node still has.
	Left int
	// Done: the node has left the cluster.
	Done bool
}
