package wire

import "time"

const (
	// placesMax is how many queries a plugin answers at once. Each may make an answer of
	// megabytes, and cannot be stopped once it has begun.
	placesMax = 64
	// slowAfter is how long queries wait while none ends. The running ones then count as slow.
	slowAfter = 100 * time.Millisecond
)

// places limits the queries that run at once. Slow queries lose their places, so that they do not
// keep the others out.
type places struct {
	// current holds the channel that has one value for each taken place. The query that gets the next
	// place holds that channel while it waits.
	current chan chan struct{}
	// backedUp, if set, reports whether the running queries wait for their answers to be written.
	backedUp func() bool
}

func newPlaces(backedUp func() bool) places {
	p := places{current: make(chan chan struct{}, 1), backedUp: backedUp}
	p.current <- make(chan struct{}, placesMax)
	return p
}

// place is a taken place.
type place <-chan struct{}

func (p place) leave() { <-p }

// take waits for a place. It returns nil if "stop" is closed first.
func (p places) take(stop <-chan struct{}) place {
	var taken chan struct{}
	select {
	case taken = <-p.current:
	default: // the same, but faster if nobody waits
		select {
		case taken = <-p.current:
		case <-stop:
			return nil
		}
	}
	defer func() { p.current <- taken }()
	for len(taken) == placesMax {
		select {
		case taken <- struct{}{}:
			return taken
		case <-stop:
			return nil
		case <-time.After(slowAfter):
			if p.backedUp == nil || !p.backedUp() {
				taken = make(chan struct{}, placesMax)
			}
		}
	}
	taken <- struct{}{}
	return taken
}
