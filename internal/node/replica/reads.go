package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
)

// readBatch is a batch of queries with the same consistency. The quorum is asked only once for the
// whole batch, and the machine gets all its queries at the same time.
type readBatch struct {
	g     *Group
	ctx   context.Context
	reads []service.ReadQuery
	done  func(i int, a service.Answer, err error)
	// mayBlock: the goroutine that calls ask has nothing else to do, so it runs the query itself.
	mayBlock bool
}

// QueryAsync works like Query, for many queries. It calls the given function once for each query,
// from any goroutine. The function must not block. If ctx ends first, the function gets an error
// for each query that has no answer yet.
func (g *Group) QueryAsync(ctx context.Context, reads []service.ReadQuery, done func(i int, a service.Answer, err error)) {
	switch {
	case len(reads) == 0:
	case slices.ContainsFunc(reads, func(q service.ReadQuery) bool { return q.Consistency != reads[0].Consistency }):
		g.queryEachLevel(ctx, reads, done)
	default:
		b := &readBatch{g: g, ctx: ctx, reads: reads, done: done}
		b.start()
	}
}

// Query reads at the given consistency. Linearizable and FromLeader return ErrNotLeader
// on a replica that does not lead, and Stale on a follower that has not caught up since it started.
// A query that fails has changed nothing.
func (g *Group) Query(ctx context.Context, q service.ReadQuery) (service.Answer, error) {
	return notify.Await(q, func(reads []service.ReadQuery, done func(int, service.Answer, error)) {
		// For a linearizable read, it is the engine's goroutine that calls ask.
		b := &readBatch{g: g, ctx: ctx, reads: reads, done: done, mayBlock: q.Consistency != service.Linearizable}
		b.start()
	})
}

// start asks the machine as soon as this replica may answer reads of the batch's consistency.
func (b *readBatch) start() {
	switch level := b.reads[0].Consistency; {
	case b.g.closing.Load():
		b.fail(engine.ErrStopped)
	case level == service.Linearizable:
		b.confirmWithFreshTime()
	case level == service.FromLeader, !b.g.freshness.servesStale():
		b.askAsLeader()
	default:
		b.askUnlessCapturing()
	}
}

// queryEachLevel makes one batch for each consistency.
func (g *Group) queryEachLevel(ctx context.Context, reads []service.ReadQuery, done func(i int, a service.Answer, err error)) {
	for _, level := range []service.Consistency{service.Linearizable, service.FromLeader, service.Stale} {
		var same []service.ReadQuery
		var index []int
		for i := range reads {
			if reads[i].Consistency == level {
				same, index = append(same, reads[i]), append(index, i)
			}
		}
		g.QueryAsync(ctx, same, func(i int, a service.Answer, err error) { done(index[i], a, err) })
	}
}

func (b *readBatch) fail(err error) {
	for i := range b.reads {
		b.done(i, service.Answer{}, err)
	}
}

// confirmWithFreshTime calls confirm when the group's time is new enough. It does not block.
func (b *readBatch) confirmWithFreshTime() {
	now, ok := b.g.cfg.now()
	if !ok {
		b.fail(b.g.a.notYet())
		return
	}
	fresh := b.g.timekeeper.freshenTime(now)
	if fresh == nil {
		b.confirm()
		return
	}
	go func() {
		select {
		case <-fresh:
		case <-b.ctx.Done():
		}
		b.confirm()
	}()
}

// confirm starts linearizable reads. Their answers are returned only after a quorum has confirmed
// that this replica leads and has replied with the read index. The answers must come from a state
// that includes the log up to the read index. If the machine is another process, confirm asks the
// quorum and the machine at the same time, because both answers take about equally long.
func (b *readBatch) confirm() {
	g := b.g
	if err := g.leaderLoop.checkHalted(); err != nil { // the machine would never reach the read index
		b.fail(err)
		return
	}
	early := b.earlyQuestion()
	g.consensus.readIndex(b.ctx, func(at engine.Position, err error) { b.confirmed(early, at, err) })
	if early != nil {
		early.ask()
	}
}

// confirmed is called when the quorum has replied with the read index, or with an error. It returns
// the early answers if they are valid. Otherwise it asks the machine once the machine has applied
// the read index. After an error it fails all reads. It does not block.
func (b *readBatch) confirmed(early *question, at engine.Position, err error) {
	g := b.g
	switch {
	case err == nil && early != nil && early.position >= at:
		early.release()
		return
	case early != nil:
		early.drop()
		g.earlyPause.Store(earlyPause)
	}
	if err == nil && (g.a.progress.Position() < at || g.a.life().IsLoading()) {
		go func() { b.askUnless(g.barrier.awaitPosition(b.ctx, at)) }()
		return
	}
	b.askUnless(err)
}

func (b *readBatch) askUnless(err error) {
	if err != nil {
		b.fail(err)
		return
	}
	b.ask()
}

// batchQuerier is implemented by machines in another process. They answer many queries without a
// goroutine for each query.
type batchQuerier interface {
	// QueryAsync calls done once for each query, from any goroutine. Neither QueryAsync nor done may
	// block.
	QueryAsync(ctx context.Context, queries []fsm.Query, done func(i int, answer []byte, err error))
}

// askNow passes the queries to the machine. A query whose token names a later state waits for that
// state, and delays no other.
func (b *readBatch) askNow() {
	if b.ctx.Err() != nil {
		b.fail(engine.ErrDeadline)
		return
	}
	q, err := b.newQuestion()
	if err != nil {
		b.withoutMachine(err)
		return
	}
	q.released.Store(true)
	for i := range b.reads {
		isReached := includes(q.token, b.reads[i].After)
		if q.index == nil && (!isReached || b.reads[i].PositionOnly) {
			q.index = indexes(i, len(b.reads))
		}
		switch {
		case !isReached:
			go b.askAfterToken(i)
		case b.reads[i].PositionOnly:
			b.done(i, service.Answer{Token: q.token, Time: q.time, Age: q.age, Position: b.g.a.progress.Position()}, nil)
		case q.index != nil:
			q.index = append(q.index, i)
		}
	}
	q.ask()
}

// withoutMachine fails the queries because the machine does not answer now. But if the machine is
// only loading or replaying a state, a query that has to wait for its token anyway waits.
func (b *readBatch) withoutMachine(err error) {
	failing := b.g.a.handle.IsFailing(b.g.cfg.MachineStallAfter)
	_, number, _, history := b.g.a.progress.Get()
	for i := range b.reads {
		switch reached := includes(service.Token{History: history, Number: number}, b.reads[i].After); {
		case reached && err == life.ErrSkipping:
			b.askNextMachine(i)
		case reached || failing:
			b.done(i, service.Answer{}, err)
		default:
			go b.askAfterToken(i)
		}
	}
}

// askAfterToken waits for the state that the token of the i-th query names, and then asks the machine.
// A replica that has stalled leaves a stale read to the others, or a watch that has moved on would wait here at each change.
func (b *readBatch) askAfterToken(i int) {
	var err error
	q := &b.reads[i]
	if q.Consistency == service.Stale && !q.NoForward && !isStaying(b.ctx) {
		err = b.g.stalls.check(b.ctx)
	}
	if err == nil {
		err = b.g.barrier.awaitToken(b.ctx, q.After)
	}
	b.only(i).askUnless(err)
}

// indexes returns the numbers 0 to n-1 in a slice with capacity "room".
func indexes(n, room int) []int {
	out := make([]int, n, room)
	for i := range out {
		out[i] = i
	}
	return out
}

// earlyQuestion returns a question that the machine can answer before a quorum has confirmed that this
// replica leads. The answers are held back until the quorum has replied with the read index. They are
// valid if the machine had already applied the read index when it was asked: then they include every
// write that was acknowledged before the reads arrived. earlyQuestion returns nil if valid answers are
// unlikely, or if an early question would save no time.
func (b *readBatch) earlyQuestion() *question {
	if b.g.earlyPause.Load() > 0 {
		b.g.earlyPause.Add(-1)
		return nil
	}
	position := b.g.a.progress.Position()
	q, err := b.newQuestion()
	if err != nil {
		return nil
	}
	_, ok := q.machine.Machine.(batchQuerier)
	if !ok || slices.ContainsFunc(b.reads, func(r service.ReadQuery) bool { return r.PositionOnly || !includes(q.token, r.After) }) ||
		!b.g.a.valves.queries.Pass(b.ctx, len(b.reads)) {
		q.close()
		return nil
	}
	q.position = position
	return q
}

// earlyPause is how many batches skip the early question after the answers to an early question were
// not valid. Such answers are common while clients write.
const earlyPause = 32

// question is a batch of queries that was passed to the machine.
type question struct {
	b        *readBatch
	machine  *fsmhandle.Ref
	position engine.Position // the machine had applied the log up to here
	token    service.Token
	time     time.Time
	age      time.Duration
	skips    bool            // the group skips commands (crash_skip_reads.go)
	index    []int           // which reads were asked; nil for all
	ctx      context.Context // of the queries; set by ask
	number   uint64          // from admission.Queries.Started
	unwatch  func()          // ends the watch on the disk; nil without one
	open     atomic.Int64    // queries without an answer, plus 1 until ask has returned

	unanswered atomic.Int64 // queries that the machine has not answered while their caller waited

	released atomic.Bool // the answers may be returned; never reset
	mu       sync.Mutex
	dropped  bool
	held     []heldAnswer // answers that came before release
}

type heldAnswer struct {
	i     int
	value []byte
	err   error
}

// newQuestion acquires the machine, which has executed at least the commands up to the question's token.
func (b *readBatch) newQuestion() (*question, error) {
	a, age := b.g.a, leaderAge(b.g.consensus.status())
	if b.reads[0].Consistency == service.Linearizable {
		if err := checkVotersAgree(a.shared); err != nil {
			return nil, err
		}
	}
	for {
		_, number, now, history := a.progress.Get()
		m, err := a.handle.Acquire()
		if err != nil {
			return nil, err
		}
		if _, _, _, h := a.progress.Get(); h != history { // a restore has come in between
			a.handle.Release(m)
			continue
		}
		if a.cfg.RestoreFirst && number == 0 { // see awaitsRestore
			a.handle.Release(m)
			return nil, errNotLoaded
		}
		if !a.queried.Load() {
			a.queried.Store(true)
		}
		return &question{b: b, machine: m, token: service.Token{History: history, Number: number}, time: time.Unix(0, now), age: age, skips: a.skipsCrashes()}, nil
	}
}

// leaderAge is how long ago this replica last heard from the leader, -1 if never.
func leaderAge(s engine.Status) time.Duration {
	switch {
	case s.Role == engine.RoleLeader:
		return 0
	case s.LeaderContact.IsZero():
		return -1
	}
	return time.Since(s.LeaderContact)
}

// includes reports whether a state includes the state that a token identifies.
func includes(state, t service.Token) bool {
	return t.Number <= state.Number && (t.History == (engine.UUID{}) || t.History == state.History)
}

func (q *question) ask() {
	reads := q.b.reads
	n := len(reads)
	if q.index != nil {
		n = len(q.index)
	}
	queries := make([]fsm.Query, n)
	for k := range queries {
		queries[k] = fsm.Query{Data: reads[q.read(k)].Data, Index: q.token.Number, Time: q.time.UnixNano()}
	}
	q.open.Store(int64(n) + 1)
	if n > 0 {
		q.unanswered.Store(int64(n))
		q.number = q.b.g.a.valves.queries.Started(n)
	}
	if q.ctx = q.b.ctx; q.machine.IsSQL() {
		q.ctx, q.unwatch = q.b.g.cfg.TempBudget.WatchReader(q.ctx)
	}
	if m, ok := q.machine.Machine.(batchQuerier); ok {
		m.QueryAsync(q.ctx, queries, q.answer)
	} else if n > 0 {
		w := &localQueries{ctx: q.ctx, log: q.b.g.cfg.Logger, machine: q.machine, queries: queries, done: q.answer}
		if q.b.mayBlock {
			w.run()
		} else {
			go w.run()
		}
	}
	q.close()
}

// read returns the index in readBatch.reads of the question's k-th query.
func (q *question) read(k int) int {
	if q.index != nil {
		return q.index[k]
	}
	return k
}

// close subtracts 1 from q.open. If nothing is left, it releases the machine.
func (q *question) close() {
	if q.open.Add(-1) > 0 {
		return
	}
	q.b.g.a.handle.Release(q.machine)
	if q.unwatch != nil {
		q.unwatch()
	}
}

// answer handles the machine's answer to the k-th query.
func (q *question) answer(k int, value []byte, err error) {
	if (err == nil || q.ctx.Err() == nil) && q.unanswered.Add(-1) == 0 {
		q.b.g.a.valves.queries.Answered(q.number)
	}
	if err != nil && context.Cause(q.ctx) == staging.ErrReaderTakesDisk {
		value, err = nil, staging.ErrReaderTakesDisk
	} else if err = q.b.checkAnswer(value, err, q.b.reads[q.read(k)].AnswerBytes); err != nil {
		value = nil
	}
	if !q.released.Load() && q.hold(heldAnswer{k, value, err}) {
		q.close()
		return
	}
	q.pass(k, value, err)
	q.close()
}

// checkAnswer returns the error for the caller of a query, or nil if the machine's answer can be
// returned. The argument "room" is ReadQuery.AnswerBytes.
func (b *readBatch) checkAnswer(value []byte, err error, room int) error {
	switch {
	case err == nil && len(value) > b.g.a.limits.Load().ResultBytes:
		return engine.ErrTooLarge.Because("the answer has %d bytes; this group gives up to %d (limits.result_bytes)", len(value), b.g.a.limits.Load().ResultBytes)
	case err == nil && room > 0 && len(value) > room:
		return engine.ErrTooLarge.Because("the answer has %d bytes, and its caller has room for %d", len(value), room)
	case err == nil:
		return nil
	case errors.Is(err, fsm.ErrUnsupported):
		return engine.ErrUnsupported.Because("this group's machine answers no queries")
	case errors.Is(err, portion.ErrOutOfMemory): // nodes and clients would retry ErrMachineDown on every replica
		return engine.ErrConflict.Because("the query is not repeated, because it may need too much memory: %v", err)
	case errors.Is(err, fsm.ErrLost):
		return engine.ErrMachineDown.Because("the machine was lost during the query: %v", err)
	case errors.Is(err, fsm.ErrDamaged):
		return b.g.a.noteCorruption(err)
	case b.ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return engine.ErrDeadline.Because("the query did not end in time: %v", err)
	}
	return engine.ErrInvalid.Because("query: %v", err)
}

// hold keeps an answer until release is called. It returns false if release was already called.
func (q *question) hold(a heldAnswer) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.released.Load() {
		return false
	}
	if !q.dropped {
		q.held = append(q.held, a)
	}
	return true
}

// pass returns an answer to the caller.
func (q *question) pass(k int, value []byte, err error) {
	if q.machine.IsSuperseded() {
		go q.b.askNewVersion(q.read(k), q.machine)
	} else if q.skips {
		q.passUnlessTainted(k, value, err)
	} else {
		q.reply(k, value, err)
	}
}

func (q *question) reply(k int, value []byte, err error) {
	b, i := q.b, q.read(k)
	if err != nil {
		b.done(i, service.Answer{}, err)
		return
	}
	b.done(i, service.Answer{Value: value, Token: q.token, Time: q.time, Age: q.age}, nil)
}

// release lets the answers through to the callers.
func (q *question) release() {
	q.mu.Lock()
	held := q.held
	q.held = nil
	q.released.Store(true)
	q.mu.Unlock()
	for _, a := range held {
		q.pass(a.i, a.value, a.err)
	}
}

// drop discards the answers that have arrived and those that will.
func (q *question) drop() {
	q.mu.Lock()
	q.held, q.dropped = nil, true
	q.mu.Unlock()
}
