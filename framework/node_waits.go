package framework

import "sync"

const (
	// remoteWaitsMax bounds the waits that a node passes on to other nodes. Each takes a stream of a
	// connection, which has 4,096 and is needed for everything else too.
	remoteWaitsMax = 3072
	// remoteGlancesMax are further places for requests that do not wait, so that an answer that is ready gets through.
	remoteGlancesMax = 256
)

// remoteWaits shares the places for waits that are passed on. A client may hold twice as many as are free. So one
// that is alone gets two thirds, and something is left for the next. The zero value is ready for use.
type remoteWaits struct {
	mu       sync.Mutex
	all      int
	byClient map[string]int // has no zeros
}

// enter takes one of so many places, if the client may have it.
func (w *remoteWaits) enter(client string, places int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byClient[client] >= 2*(places-w.all) {
		return false
	}
	if w.byClient == nil {
		w.byClient = map[string]int{}
	}
	w.all++
	w.byClient[client]++
	return true
}

func (w *remoteWaits) leave(client string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all--
	if w.byClient[client]--; w.byClient[client] == 0 {
		delete(w.byClient, client)
	}
}
