package eras

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/prometheus/client_golang/prometheus"
)

// An Era is how to start the engine of one era.
type Era struct {
	service.Era
	// MayEnd must be set if the era can be sealed before this replica prepares the next: if it has ever prepared one that
	// was not called off, or if a switch need not wait for it.
	MayEnd bool
	// Outside says that the replica has no part in the era. Start is then not called: see outside.go.
	Outside bool
	// NoTransfer reports whether another node's build of the engine cannot take part in a transfer. It may be nil.
	NoTransfer func() bool
	// InMemory says that the engine has the durability "memory".
	InMemory bool
	// Start starts the engine. The registerer is nil if the log has none.
	Start func(ctx context.Context, h engine.Host, metrics prometheus.Registerer) (engine.Engine, error)
}

// ErrNoState is the error of OpenSnapshot on a replica that has neither a snapshot nor the eras before its
// present one. Its engine's log is complete, but is not the group's whole log, so the host must not start
// empty. It must get a state from another replica, and store it with Snapshot.
var ErrNoState = errors.New("this replica has no state from before the group's present era, and waits for another replica's")

// ErrFrozen refuses a change of members during a switch.
var ErrFrozen = engine.ErrChangeInProgress.Because("the group is switching its engine")

// A Log is one replica of a group's log. Its methods are safe for concurrent use.
type Log struct {
	host    engine.Host
	metrics prometheus.Registerer
	row     atomic.Pointer[row]
	changed *notify.Signal
	gate    gate

	// mu orders the reports to the host, and guards changes of the row and the fields of the eras that say so.
	mu      sync.Mutex
	scratch []engine.Entry

	step    chan struct{} // has an element while an engine is started or closed
	running map[*era]bool // the eras whose engines have not been closed; guarded by "step"
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup
}

// row is the eras that a replica has. It is never modified. A replica has "before" or "next", not both.
type row struct{ before, now, next *era }

// era is one engine, and is its engine.Host. All positions in it are the engine's own.
type era struct {
	Era
	log       *Log
	engine    engine.Engine // set when Start has returned
	metrics   *eraMetrics
	base      atomic.Uint64 // set before the era becomes row.now
	end       atomic.Uint64 // the position of the seal; 0 while none is known
	mayEnd    atomic.Bool   // the era's log may have a seal
	reported  atomic.Uint64 // a copy of "through"
	stopRelay context.CancelFunc
	failed    chan error // gets the failure of an own entry; buffers one

	commitBefore engine.Position // of the era before, when this one became row.next

	// Log.mu guards these.
	through, installed engine.Position // as the engine has reported them
	passed             engine.Position // the host has been told of everything up to here
	live               bool            // announcements go straight to the host
	sealedFor          uint64          // the ID that the seal names
	unsettled          []unsettled
}

// Open starts a replica in an era whose base is known.
func Open(ctx context.Context, h engine.Host, metrics prometheus.Registerer, first Era) (*Log, error) {
	l := &Log{host: h, metrics: metrics, changed: notify.New(), step: make(chan struct{}, 1), running: map[*era]bool{}}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	e := l.newEra(first)
	e.base.Store(uint64(first.Base))
	e.live = true
	e.metrics.show()
	l.row.Store(&row{now: e})
	if err := l.start(ctx, e); err != nil {
		l.cancel()
		return nil, err
	}
	return l, nil
}

func (l *Log) newEra(of Era) *era {
	e := &era{Era: of, log: l, metrics: &eraMetrics{under: l.metrics}, failed: make(chan error, 1)}
	e.mayEnd.Store(of.MayEnd)
	if of.Outside {
		e.Start = startOutsider
	}
	return e
}

// global returns the group's position for one of the engine's.
func (e *era) global(p engine.Position) engine.Position { return engine.Position(e.base.Load()) + p }

func (e *era) term(t engine.Term) engine.Term { return e.TermBase() + t }

// isPlain reports whether the engine's positions and terms are the group's.
func (e *era) isPlain() bool { return e.Number == 0 && e.Terms == 0 }

// features are those that the engine has on every node.
func (e *era) features() engine.Features {
	f := e.engine.Features()
	f.NoTransfer = f.NoTransfer || e.NoTransfer != nil && e.NoTransfer()
	return f
}

func (e *era) sealed() engine.Position { return engine.Position(e.end.Load()) }

var errVoid = engine.ErrNotLeader.Because("the group has just switched its engine; retry")

// refuse returns the error for a call that reaches no engine.
func (l *Log) refuse(why error) error {
	if l.ctx.Err() != nil {
		return engine.ErrStopped
	}
	return why
}

// Propose implements engine.Engine.
func (l *Log) Propose(batch []engine.Proposal) {
	if l.gate.enter(batch) {
		defer l.gate.leave()
		l.row.Load().now.engine.Propose(batch)
	}
}

// ReadIndex implements engine.Engine.
func (l *Log) ReadIndex(ctx context.Context) (engine.Position, error) {
	for {
		e := l.row.Load().now
		at, err := e.engine.ReadIndex(ctx)
		if err != nil || e.isSettled(at) {
			return e.readAnswer(at, err)
		}
		settled := make(chan error, 1)
		e.settle(at, func(err error) { settled <- err })
		select {
		case err = <-settled:
		case <-ctx.Done():
			return 0, engine.ErrNoQuorum.Because("the log has not reached the position of a read: %v", ctx.Err())
		}
		if err == nil || l.row.Load().now == e {
			return e.readAnswer(at, err)
		}
	}
}

func (e *era) readAnswer(at engine.Position, err error) (engine.Position, error) {
	if err != nil {
		return 0, err
	}
	return e.global(at), nil
}

// ReadsAtFollowers reports whether the present engine is an engine.FollowerReader.
func (l *Log) ReadsAtFollowers() bool {
	_, ok := l.row.Load().now.engine.(engine.FollowerReader)
	return ok
}

// Read is engine.AsyncReader or engine.FollowerReader, for any engine. Only an engine that is neither heeds ctx.
// A follower must also use WatchSeal.
func (l *Log) Read(ctx context.Context, atFollower bool, done func(engine.Position, error)) {
	e := l.row.Load().now
	answer := func(at engine.Position, err error) {
		// Without a next era, a follower is like one that has not heard of a switch. If it lags, it must not hold the read.
		expectsNoSeal := atFollower && l.row.Load().next == nil && e.sealed() == 0
		if err != nil || expectsNoSeal || e.isSettled(at) {
			done(e.readAnswer(at, err))
			return
		}
		e.settle(at, func(err error) {
			if err != nil && l.row.Load().now != e {
				go l.Read(ctx, atFollower, done) // an engine's report must not call an engine
				return
			}
			done(e.readAnswer(at, err))
		})
	}
	if atFollower {
		if r, ok := e.engine.(engine.FollowerReader); ok {
			r.ReadIndexAtFollower(answer)
		} else {
			done(0, errVoid)
		}
	} else if r, ok := e.engine.(engine.AsyncReader); ok {
		r.ReadIndexAsync(answer)
	} else {
		go func() { answer(e.engine.ReadIndex(ctx)) }()
	}
}

// WatchSeal returns a function that reports whether the present era has been sealed. A follower may not know of a switch
// before it sees the seal. So its read counts only if the era in which it began has no seal when the host has reached its position.
func (l *Log) WatchSeal() (isSealed func() bool) {
	e := l.row.Load().now
	return func() bool { return e.sealed() != 0 }
}

// Entries implements engine.Engine. An answer has entries of one era.
func (l *Log) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	r := l.row.Load()
	e := r.now
	if e.Number > 0 && from <= e.global(0) {
		if e = r.before; e == nil || e.Number > 0 && from <= e.global(0) || isCompacted(r.now.engine.Status()) {
			return nil, 0, l.refuse(&engine.CompactedError{Oldest: l.Status().First})
		}
	}
	if end := e.sealed(); end != 0 && from > e.global(end) {
		return nil, from - 1, nil
	}
	entries, through, err := e.engine.Entries(from-e.global(0), maxBytes)
	if gone := (*engine.CompactedError)(nil); err != nil && errors.As(err, &gone) {
		return nil, 0, &engine.CompactedError{Oldest: e.global(gone.Oldest)}
	} else if err != nil {
		return nil, 0, err
	}
	if seal := firstSeal(entries); seal != nil {
		// Unless the seal has been announced, the host must not even reach it: it could take a snapshot there.
		l.mu.Lock()
		through = min(seal.Position, e.through)
		l.mu.Unlock()
	}
	return e.translate(nil, entries, 0, through), e.global(through), nil
}

// Snapshot implements engine.Engine. No engine can have a snapshot at a seal: the old one would forget the
// seal, and the new one has no such position.
func (l *Log) Snapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	r := l.row.Load()
	e := r.now
	if e.Number > 0 && at <= e.global(0) {
		e = r.before
	}
	if e == nil || e.sealed() != 0 && at >= e.global(e.sealed()) || e.Number > 0 && at <= e.global(0) {
		return l.refuse(engine.ErrBusy.Because("the group is switching its engine at this position; retry"))
	}
	return e.engine.Snapshot(ctx, at-e.global(0), payload)
}

// OpenSnapshot implements engine.Engine. See also ErrNoState.
func (l *Log) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	return l.openSnapshot(engine.Engine.OpenSnapshot)
}

// OpenOldestSnapshot implements engine.SnapshotKeeper, for any engine. It stays in the era of the newest.
func (l *Log) OpenOldestSnapshot() (engine.Position, io.ReadCloser, error) {
	return l.openSnapshot(func(e engine.Engine) (engine.Position, io.ReadCloser, error) {
		if k, ok := e.(engine.SnapshotKeeper); ok {
			return k.OpenOldestSnapshot()
		}
		return e.OpenSnapshot()
	})
}

// LogBytes implements engine.LogSizer, for any engine. It counts only the present era.
func (l *Log) LogBytes(after, through engine.Position) int64 {
	e := l.row.Load().now
	if s, ok := e.engine.(engine.LogSizer); ok && through > e.global(0) {
		return s.LogBytes(max(after, e.global(0))-e.global(0), through-e.global(0))
	}
	return 0
}

// SnapshotDropper returns that of the present era's engine. It returns nil if there is none, and while
// the engine of the era before still runs.
func (l *Log) SnapshotDropper() engine.SnapshotDropper {
	r := l.row.Load()
	if r.before != nil {
		return nil
	}
	d, _ := r.now.engine.(engine.SnapshotDropper)
	return d
}

func (l *Log) openSnapshot(open func(engine.Engine) (engine.Position, io.ReadCloser, error)) (engine.Position, io.ReadCloser, error) {
	r := l.row.Load()
	e := r.now
	at, payload, err := open(e.engine)
	if errors.Is(err, engine.ErrNoSnapshot) && r.before != nil {
		e = r.before
		at, payload, err = open(e.engine)
	}
	switch {
	case errors.Is(err, engine.ErrNoSnapshot) && (e.Number > 0 || e.Outside):
		return 0, nil, ErrNoState
	case err != nil:
		return 0, nil, err
	}
	return e.global(at), payload, nil
}

// Change implements engine.Engine. It is refused during a switch, because the members of the next era are set.
func (l *Log) Change(ctx context.Context, change engine.Change, basedOn uint64) error {
	r := l.row.Load()
	base := r.now.base.Load()
	switch unsupported := r.now.engine.Features().CheckChange(); {
	case r.before != nil || r.next != nil:
		return l.refuse(ErrFrozen)
	case unsupported != nil:
		return l.refuse(unsupported)
	case basedOn == 0:
	case basedOn == base:
		return engine.ErrMembershipChanged
	default:
		basedOn -= base
	}
	err := r.now.engine.Change(ctx, change, basedOn)
	if now := l.row.Load(); err == nil && (now.next != nil || now.now != r.now) {
		return engine.ErrMaybe.Because("a switch of engines began meanwhile, and may undo the change: see the group's members when it is over")
	}
	return err
}

// Transfer implements engine.Engine.
func (l *Log) Transfer(ctx context.Context, to engine.NodeID) error {
	e := l.row.Load().now
	if err := e.features().CheckTransfer(); err != nil {
		return l.refuse(err)
	}
	return e.engine.Transfer(ctx, to)
}

// Status implements engine.Engine.
func (l *Log) Status() engine.Status {
	r := l.row.Load()
	s := r.now.engine.Status()
	// Positions behind a seal are the next era's, and only an announcement shows that there is none.
	switch reported := engine.Position(r.now.reported.Load()); {
	case r.now.MayEnd:
		s.Commit = min(s.Commit, reported)
	case r.next != nil:
		s.Commit = min(s.Commit, max(reported, r.next.commitBefore))
	}
	if r.now.isPlain() {
		return s
	}
	e, compacted := r.now, isCompacted(s)
	s.Term, s.Last, s.Commit, s.First = e.term(s.Term), e.global(s.Last), e.global(s.Commit), e.global(max(s.First, 1))
	if s.Membership.ID != 0 {
		s.Membership.ID += e.base.Load()
	}
	s.Peers = append([]engine.PeerProgress(nil), s.Peers...)
	for i, p := range s.Peers {
		if p.Match != 0 { // 0 means unknown
			s.Peers[i].Match = e.global(p.Match)
		}
	}
	if s.Snapshot != 0 {
		s.Snapshot = e.global(s.Snapshot)
	}
	if r.before != nil && !compacted { // the log goes on from the old era's without a gap
		old := r.before.engine.Status()
		if s.First = r.before.global(old.First); s.Snapshot == 0 && old.Snapshot != 0 {
			s.Snapshot = r.before.global(old.Snapshot)
		}
	}
	return s
}

func isCompacted(s engine.Status) bool { return s.Snapshot != 0 && s.First > 1 }

// IsOutside is that field of the present era.
func (l *Log) IsOutside() bool { return l.row.Load().now.Outside }

// InMemory is that field of the present era.
func (l *Log) InMemory() bool { return l.row.Load().now.InMemory }

// Changed implements engine.Engine.
func (l *Log) Changed() <-chan struct{} { return l.changed.Wait() }

// Features implements engine.Engine. No later engine need copy the data.
func (l *Log) Features() engine.Features {
	f := l.row.Load().now.features()
	f.CopiesData = false
	return f
}
