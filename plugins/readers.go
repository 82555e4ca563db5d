package plugins

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/walgate"
)

const (
	// readersMax is how many slow queries can run at once.
	readersMax = 4
	// A reader is stalled if it has given no answer in stallChecks checks. As in watch.go, no clock is read for that.
	checkEvery, stallChecks = 20 * time.Millisecond, 3
	// A reader that has held a query for abandonedChecks checks after its caller has gone has a backlog, and is killed.
	abandonedChecks = 10
	// singlyFor is how long after a slow query each reader gets one query at a time.
	singlyFor = 10 * time.Second
	// spareFor is how long a reader stays without work, unless it is the first.
	spareFor = time.Minute
	// retryAfter is how long no reader is started after one has not started.
	retryAfter = 10 * time.Second
	// A reader is late after this part of the start timeout.
	lateShare = 15
)

var errWriterEnded = fmt.Errorf("%w: its process has ended", fsm.ErrLost)

// readers answer the queries of a machine on SQLite that can neither run one beside its commands nor interrupt it.
// They are further processes of its program, which open its file only to read. The writer commits a batch before
// it answers, and each query is a new transaction. So a query sees all that was answered before it.
//
// A reader runs its queries one after another. While all are quick, the first reader gets them as they come, which
// is cheapest. If it stalls, another is started. Nobody knows which of its queries is the slow one, so it is then
// killed, and all of them are asked again, singly: a query changes nothing. A stalled reader with one query is left
// alone until that query's caller has gone.
//
// If no reader starts, the writer answers, as it does for a host that knows no readers. It also stands in while the only
// reader is late, as when a busy node takes over many groups, unless a query has just been slow or fatal. It then gets
// one query at a time, so that no backlog is left in it when the reader is there.
type readers struct {
	writer *process
	dir    string
	wal    *walgate.Gate
	life   context.Context
	end    context.CancelFunc
	busy   chan struct{}  // buffers one signal that there is something to check
	ending sync.WaitGroup // of the processes, from before their start

	mu          sync.Mutex
	waiting     []*read // for a reader, the oldest first
	running     []*reader
	cancelStart context.CancelFunc // nil unless a reader is being started
	paused      bool
	singlyUntil time.Time
	retryAt     time.Time
	standInAt   time.Time // when the writer stands in for the reader that is being started; zero for never
	inWriter    int       // reads that the writer has yet to answer
}

// A reader's fields are guarded by readers.mu. It has no reads once it has left readers.running.
type reader struct {
	*process
	reads  map[*read]struct{}
	checks int // since its last answer, or since it has got work
	usedAt time.Time
}

func (r *reader) isStalled() bool { return len(r.reads) > 0 && r.checks >= stallChecks }

// A read is one query of a call of QueryAsync.
type read struct {
	query fsm.Query
	call  *readCall
	index int
	ended atomic.Bool
	// checksAbandoned counts the checks that have found it ended, but in a reader. It is guarded by readers.mu.
	checksAbandoned int
}

type readCall struct {
	done    func(i int, answer []byte, err error)
	open    atomic.Int64
	unwatch func() bool // set before any read can be answered
}

// finish tells the caller, unless that has happened.
func (r *read) finish(answer []byte, err error) {
	if !r.ended.Swap(true) {
		r.call.done(r.index, answer, err)
	}
}

// answer is finish for the machine's answer. It is called at most once.
func (r *read) answer(answer []byte, err error) {
	if r.call.open.Add(-1) == 0 {
		r.call.unwatch()
	}
	r.finish(answer, err)
}

func hasEnded(r *read) bool { return r.ended.Load() }

func newReaders(writer *process, dir string) *readers {
	p := &readers{writer: writer, dir: dir, wal: walgate.New(dir), busy: make(chan struct{}, 1)}
	p.life, p.end = context.WithCancel(context.Background())
	go p.watch()
	return p
}

// Query implements fsm.Machine.
func (m *instance) Query(ctx context.Context, q fsm.Query) (answer []byte, err error) {
	if m.readers == nil {
		return m.Client.Query(ctx, q)
	}
	answered := make(chan struct{})
	m.readers.ask(ctx, []fsm.Query{q}, func(_ int, a []byte, e error) {
		answer, err = a, e
		close(answered)
	})
	<-answered
	return answer, err
}

// QueryAsync runs many queries. It calls done once for each query, from any goroutine. done must not block.
func (m *instance) QueryAsync(ctx context.Context, queries []fsm.Query, done func(i int, answer []byte, err error)) {
	if m.readers == nil {
		m.Client.QueryAsync(ctx, queries, done)
	} else if len(queries) > 0 {
		m.readers.ask(ctx, queries, done)
	}
}

// SlowQuery names a query that has kept this process from its other calls for so long, or returns "".
func (m *instance) SlowQuery(lasted time.Duration) string { return m.process.slowQuery(lasted) }

func (p *readers) ask(ctx context.Context, queries []fsm.Query, done func(i int, answer []byte, err error)) {
	call, reads := &readCall{done: done}, make([]read, len(queries))
	call.open.Store(int64(len(reads)))
	for i, q := range queries {
		q.Data = bytes.Clone(q.Data) // its caller may leave, and reuse the bytes
		reads[i].query, reads[i].call, reads[i].index = q, call, i
	}
	call.unwatch = context.AfterFunc(ctx, func() {
		for i := range reads {
			reads[i].finish(nil, ctx.Err())
		}
	})
	p.mu.Lock()
	for i := range reads {
		p.waiting = append(p.waiting, &reads[i])
	}
	p.mu.Unlock()
	p.dispatch()
	select {
	case p.busy <- struct{}{}:
	default:
	}
}

// dispatch passes on as many of the waiting reads as it can. It does not block.
func (p *readers) dispatch() {
	for {
		p.mu.Lock()
		r, reads := p.assign()
		p.mu.Unlock()
		if len(reads) == 0 {
			return
		}
		queries := make([]fsm.Query, len(reads))
		for i, each := range reads {
			queries[i] = each.query
		}
		// Callers' contexts are not passed on: a reader is busy until it answers, whoever waits for that.
		switch ctx := context.Background(); {
		case r != nil:
			r.machine.QueryAsync(ctx, queries, func(i int, answer []byte, err error) { p.answered(r, reads[i], answer, err) })
		case p.life.Err() == nil:
			p.writer.machine.QueryAsync(ctx, queries, func(i int, answer []byte, err error) { p.answeredByWriter(reads[i], answer, err) })
		default:
			for _, each := range reads {
				each.answer(nil, errWriterEnded)
			}
		}
	}
}

// assign takes the next reads out of the queue. No reader means that they are for the writer.
func (p *readers) assign() (r *reader, reads []*read) {
	for len(p.waiting) > 0 && hasEnded(p.waiting[0]) {
		p.waiting = p.waiting[1:]
	}
	if len(p.waiting) == 0 {
		return nil, nil
	}
	now := time.Now()
	if p.life.Err() != nil || len(p.running) == 0 && now.Before(p.retryAt) && !p.paused {
		return nil, p.takeForWriter(len(p.waiting))
	}
	if p.paused || p.wal.Held() != nil {
		return nil, nil
	}
	singly := now.Before(p.singlyUntil)
	i := slices.IndexFunc(p.running, func(r *reader) bool { return len(r.reads) == 0 || !singly && !r.isStalled() })
	if i < 0 {
		p.startIfNeeded()
		if p.writerStandsIn(now) && p.inWriter == 0 {
			return nil, p.takeForWriter(1)
		}
		return nil, nil
	}
	n := len(p.waiting)
	if singly {
		n = 1
	}
	r, reads, p.waiting = p.running[i], p.waiting[:n:n], p.waiting[n:]
	if len(r.reads) == 0 {
		r.checks = 0
	}
	for _, each := range reads {
		r.reads[each] = struct{}{}
	}
	r.usedAt = now
	return r, reads
}

// writerStandsIn reports whether the writer answers for a reader that is late. The caller holds mu.
func (p *readers) writerStandsIn(now time.Time) bool {
	return !p.standInAt.IsZero() && now.After(p.standInAt)
}

// takeForWriter takes the n oldest reads out of the queue. The caller holds mu.
func (p *readers) takeForWriter(n int) (reads []*read) {
	reads, p.waiting = p.waiting[:n:n], p.waiting[n:]
	p.inWriter += n
	return reads
}

func (p *readers) answeredByWriter(one *read, answer []byte, err error) {
	p.mu.Lock()
	p.inWriter--
	p.mu.Unlock()
	p.dispatch()
	one.answer(answer, err)
}

func (p *readers) answered(r *reader, one *read, answer []byte, err error) {
	p.mu.Lock()
	_, isOwn := r.reads[one]
	switch isLost := errors.Is(err, fsm.ErrLost); {
	case !isOwn: // it is being asked again
	case isLost && len(r.reads) > 1:
		isOwn = false
		p.kill(r)
	case isLost: // this query may be the cause, so it is not repeated. And the machine is not lost
		err = fmt.Errorf("the process for queries has ended during this one: %v", err)
		clear(r.reads)
		p.kill(r)
		p.singlyUntil = time.Now().Add(singlyFor) // keeps its caller's retry from the writer
	default:
		delete(r.reads, one)
		r.checks = 0
	}
	more := len(p.waiting) > 0
	p.mu.Unlock()
	if more {
		p.dispatch()
	}
	if isOwn {
		one.answer(answer, err)
	}
}

// kill ends a reader, and puts its reads back into the queue. The caller holds mu.
func (p *readers) kill(r *reader) {
	p.running = slices.DeleteFunc(p.running, func(other *reader) bool { return other == r })
	if len(r.reads) > 0 {
		p.singlyUntil = time.Now().Add(singlyFor)
	}
	for each := range r.reads {
		p.waiting = append(p.waiting, each)
	}
	clear(r.reads)
	r.stopping.Store(true)
	r.child.kill()
}

// startIfNeeded starts a reader if all are stalled. The caller holds mu.
func (p *readers) startIfNeeded() {
	switch {
	case p.life.Err() != nil, p.paused, p.cancelStart != nil, len(p.running) == readersMax, time.Now().Before(p.retryAt):
	case slices.ContainsFunc(p.running, func(r *reader) bool { return !r.isStalled() }):
	default:
		ctx, cancel := context.WithCancel(p.life)
		p.cancelStart = cancel
		if now := time.Now(); len(p.running) == 0 && now.After(p.singlyUntil) {
			p.standInAt = now.Add(p.writer.host.options.StartTimeout / lateShare)
		}
		p.ending.Go(func() {
			defer cancel()
			p.run(ctx)
		})
	}
}

// run is the life of one reader. ctx limits its start.
func (p *readers) run(ctx context.Context) {
	started, err := p.writer.startReader(ctx, p.dir)
	r := &reader{process: started, reads: map[*read]struct{}{}, usedAt: time.Now()}
	p.mu.Lock()
	if p.writerStandsIn(time.Now()) {
		p.writer.log.Warn("a process for queries was slow to start, so the plugin's main process has answered them meanwhile")
	}
	p.cancelStart, p.standInAt = nil, time.Time{}
	switch {
	case ctx.Err() != nil && err == nil:
		p.kill(r)
	case err == nil:
		p.running = append(p.running, r)
	case ctx.Err() == nil:
		p.retryAt = time.Now().Add(retryAfter)
		p.writer.log.Warn("a process for queries has not started, so a slow query can hold up commands or other queries", "err", err)
	}
	p.mu.Unlock()
	p.dispatch()
	if err != nil {
		return
	}
	<-r.child.done
	p.mu.Lock()
	if len(r.reads) == 0 { // otherwise their errors are on the way
		p.kill(r)
	}
	p.mu.Unlock()
	r.stop(false)
	_ = r.machine.Close() // it can only report that the process has ended
}

// startReader starts another process of the program. It has the same limits, but a control group of its own: a
// query that takes too much memory must not get the writer killed.
func (p *process) startReader(ctx context.Context, dir string) (*process, error) {
	program := p.child.staged
	program.given = false // the writer holds the copy
	r, err := p.host.prepare(p.spec, p.group, program)
	if err != nil {
		return nil, err
	}
	r.isReader.Store(true)
	r.child.output.listener.Store(new(p.child.output.tell))
	if err := r.start(ctx, stateDirs{own: dir}); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, p.host.options.StartTimeout)
	defer cancel()
	if err := r.machine.OpenReader(ctx, dir); err != nil {
		r.stop(false)
		_ = r.machine.Close()
		return nil, err
	}
	return r, nil
}

// watch checks the readers: often while they have work, and seldom without. They end with the writer.
func (p *readers) watch() {
	timer := time.NewTimer(spareFor)
	defer timer.Stop()
	for busy := p.busy; ; {
		select {
		case <-busy:
		case <-timer.C:
		case <-p.writer.child.done:
			p.close()
			return
		case <-p.life.Done():
			return
		}
		if p.check() {
			busy = nil
			timer.Reset(checkEvery)
		} else {
			busy = p.busy
			timer.Reset(spareFor)
		}
		p.dispatch()
	}
}

// check reports whether there is work.
func (p *readers) check() (busy bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = slices.DeleteFunc(p.waiting, hasEnded)
	hasIdle := slices.ContainsFunc(p.running, func(r *reader) bool { return len(r.reads) == 0 })
	for i, r := range slices.Clone(p.running) {
		if len(r.reads) == 0 {
			if i > 0 && time.Since(r.usedAt) >= spareFor {
				p.kill(r)
			}
			continue
		}
		busy = true
		if r.checks++; !r.isStalled() {
			if r.checkAbandoned() {
				p.kill(r)
			}
			continue
		}
		p.singlyUntil = time.Now().Add(singlyFor)
		switch {
		case !r.isWanted():
			name, _ := r.machine.SlowQuery()
			r.log.Info("a slow query is ended, because its caller has gone or its time is over", "query", name, "pid", r.child.ID())
			p.kill(r)
		case len(r.reads) > 1 && hasIdle:
			p.kill(r)
		case len(r.reads) > 1:
			p.startIfNeeded()
		}
	}
	return busy || len(p.waiting) > 0
}

// checkAbandoned reports whether the reader is working through queries for which nobody waits.
func (r *reader) checkAbandoned() bool {
	longest := 0
	for each := range r.reads {
		if hasEnded(each) {
			each.checksAbandoned++
			longest = max(longest, each.checksAbandoned)
		}
	}
	return longest >= abandonedChecks
}

func (r *reader) isWanted() bool {
	for each := range r.reads {
		if !hasEnded(each) {
			return true
		}
	}
	return false
}

// pause ends all readers, and waits for that. Queries wait until the returned function is called. p may be nil.
func (p *readers) pause() (resume func()) {
	if p == nil {
		return func() {}
	}
	p.mu.Lock()
	p.paused = true
	if p.cancelStart != nil {
		p.cancelStart()
	}
	for _, r := range slices.Clone(p.running) {
		p.kill(r)
	}
	p.mu.Unlock()
	p.ending.Wait()
	return func() {
		p.mu.Lock()
		p.paused = false
		p.mu.Unlock()
		p.dispatch()
	}
}

// close ends all readers for good. The queries that are left fail, and so do later ones. p may be nil.
func (p *readers) close() {
	if p != nil {
		p.end()
		p.pause()()
	}
}
