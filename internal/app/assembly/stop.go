package assembly

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	// CloseWithin is the time limit for a graceful stop.
	CloseWithin = 30 * time.Second
	// headStart is how long running requests may delay the hand-over of leaderships. Most end within
	// this time, while they can still count on this node's replicas.
	headStart = 250 * time.Millisecond
	// lastAnswers is how long requests may go on after the replicas have stopped. Then their
	// connections are closed.
	lastAnswers = 2 * time.Second
)

// Close stops the node in order: it refuses new requests, transfers leaderships, finishes accepted requests, and leaves
// the gossip pool. If ctx ends first, everything stops at once. Call it once, and only if Open has succeeded.
func (n *Node) Close(ctx context.Context) error {
	return errors.Join(n.drain(ctx), n.closeParts(ctx))
}

// drain ends the parts' work and the replicas side by side, so that neither a client nor a backup can keep leaderships
// on this node.
func (n *Node) drain(ctx context.Context) error {
	work, cut := context.WithCancel(ctx)
	defer cut()
	var draining sync.WaitGroup
	errs := make([]error, len(n.opened))
	for i, p := range n.opened {
		draining.Go(func() { errs[i] = p.Drain(work) })
	}
	drained := make(chan struct{})
	go func() { draining.Wait(); close(drained) }()
	select {
	case <-drained:
	case <-time.After(headStart):
	}
	n.Member.Node().StopReplicas(ctx)
	defer time.AfterFunc(lastAnswers, cut).Stop()
	<-drained
	return errors.Join(errs...)
}

// closeParts closes what is open, in the reverse order of opening.
func (n *Node) closeParts(ctx context.Context) error {
	var errs []error
	for _, p := range slices.Backward(n.opened) {
		errs = append(errs, p.Close(ctx))
	}
	n.partMetrics.undo()
	return errors.Join(append(errs, n.Member.Close(ctx))...)
}
