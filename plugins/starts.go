package plugins

import (
	"context"
	"maps"
	"sync"
	"time"
)

const (
	// A start gives up its slot after this part of its timeout, because it may hang.
	slotShare = 3
	// timeoutFactorMax limits how far a plugin's start timeout grows.
	timeoutFactorMax = 8
	// timeoutKeptFor is how long after a plugin's last start its longer timeout is remembered.
	timeoutKeptFor = 10 * time.Minute
)

// A startQueue limits how many processes start at once. On a slow CPU, many starts together would all time out, and
// begin again together. The host has one slot more than a plugin may take, so one that hangs delays no other.
type startQueue struct {
	timeout time.Duration
	slots   chan struct{}
	closed  chan struct{}

	mu      sync.Mutex
	plugins map[string]*pluginStarts
}

// pluginStarts is the state of one plugin. startQueue.mu guards it.
type pluginStarts struct {
	slots   chan struct{}
	open    int // starts that wait or run
	timeout time.Duration
	endedAt time.Time
}

func newStartQueue(perPlugin int, timeout time.Duration) *startQueue {
	return &startQueue{timeout: timeout, slots: make(chan struct{}, perPlugin+1), closed: make(chan struct{}), plugins: map[string]*pluginStarts{}}
}

// close ends all waits. It must be called once.
func (q *startQueue) close() { close(q.closed) }

// run waits for a slot, and then calls start with its timeout. That doubles for a plugin whose start has used it up.
// An error means that start was not called.
func (q *startQueue) run(ctx context.Context, plugin string, start func(timeout time.Duration)) error {
	p := q.enter(plugin)
	defer q.leave(p)
	if err := q.take(ctx, p.slots); err != nil {
		return err
	}
	if err := q.take(ctx, q.slots); err != nil {
		<-p.slots
		return err
	}
	releaseShared := sync.OnceFunc(func() { <-q.slots })
	defer time.AfterFunc(q.timeout/slotShare, releaseShared).Stop() // other plugins never wait for a grown timeout
	release := sync.OnceFunc(func() {
		releaseShared()
		<-p.slots
	})
	defer release()
	q.mu.Lock()
	timeout := p.timeout
	q.mu.Unlock()
	defer time.AfterFunc(timeout/slotShare, release).Stop()

	began := time.Now()
	start(timeout)
	q.mu.Lock()
	defer q.mu.Unlock()
	switch took := time.Since(began); {
	case took >= timeout:
		p.timeout = max(p.timeout, min(2*timeout, timeoutFactorMax*q.timeout))
	case took < q.timeout/slotShare:
		p.timeout = q.timeout
	}
	return nil
}

func (q *startQueue) take(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-q.closed:
		return errHostClosed
	}
}

func (q *startQueue) enter(plugin string) *pluginStarts {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.plugins, func(_ string, p *pluginStarts) bool { return p.open == 0 && time.Since(p.endedAt) > timeoutKeptFor })
	p := q.plugins[plugin]
	if p == nil {
		p = &pluginStarts{slots: make(chan struct{}, cap(q.slots)-1), timeout: q.timeout}
		q.plugins[plugin] = p
	}
	p.open++
	return p
}

func (q *startQueue) leave(p *pluginStarts) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p.open--
	p.endedAt = time.Now()
}
