package agent

import (
	"context"
	"sync"
	"time"
)

const (
	// headStart is how long running requests may delay the hand-over of leaderships. Most end within
	// this time, while they can still count on this node's replicas.
	headStart = 250 * time.Millisecond
	// lastAnswers is how long requests may go on after the replicas have stopped. Then their
	// connections are closed.
	lastAnswers = 2 * time.Second
)

// stopServing is the first step of Close. It ends the client port, the backups and the replicas side
// by side, so that neither a client nor a backup can keep leaderships on this node.
func (a *Agent) stopServing(ctx context.Context) (err error) {
	var stopping sync.WaitGroup
	stopping.Go(a.stopBackups)
	clients, cut := context.WithCancel(ctx)
	defer cut()
	answered := make(chan struct{})
	stopping.Go(func() {
		defer close(answered)
		err = a.server.Close(clients)
	})
	select {
	case <-answered:
	case <-time.After(headStart):
	}
	a.member.Node().StopReplicas(ctx)
	defer time.AfterFunc(lastAnswers, cut).Stop()
	stopping.Wait()
	return err
}
