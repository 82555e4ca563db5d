// Package fakeengine provides an in-memory engine with one replica, for tests of code
// that uses engines. Tests can make it delay proposals, fail, or lose leadership.
package fakeengine

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
)

// Engine is a replicated log with one replica. It commits each proposal at once. It uses
// only every second position, because real engines may leave gaps too. The log survives
// Close, as if it were on disk.
type Engine struct {
	Mu            sync.Mutex
	Host          engine.Host
	Log           []engine.Entry
	oldest        engine.Position
	Last          engine.Position
	CommitUnknown bool // if true, a reopened engine announces nothing as committed until AnnounceAll is called
	snapAt        engine.Position
	Snap          []byte
	NotLeader     bool
	term          engine.Term
	Members       []engine.Member
	Held          []engine.Proposal // proposals delayed by Hold; Release commits them
	Holding       bool
	Closed        bool
	changed       chan struct{}
	// More settings for tests, and the transfers that were requested.
	snapFail   error
	KeepLog    bool // if true, snapshots do not truncate the log
	transfers  []engine.NodeID
	OnTransfer func(n int) error // called by Transfer; n counts the calls from 1; without this function, Transfer does nothing and reports success
	Peers      []engine.PeerProgress
	Followers  []*Engine     // engines that get every committed entry too
	Self       engine.NodeID // "" means "self"
}

func (f *Engine) Driver() engine.Driver {
	return engine.Driver{New: func(_ context.Context, c engine.Config) (engine.Engine, error) {
		f.Mu.Lock()
		defer f.Mu.Unlock()
		f.Host, f.changed, f.Closed = c.Host, make(chan struct{}), false
		if f.oldest == 0 {
			f.oldest = 1
		}
		if f.snapAt > 0 {
			f.Host.Install(f.snapAt)
		}
		if !f.CommitUnknown {
			f.Host.Announce(slices.Clone(f.Log), f.Last)
		}
		return f, nil
	}}
}

func (f *Engine) Propose(batch []engine.Proposal) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	switch {
	case f.Closed || f.NotLeader:
		err := engine.ErrNotLeader
		if f.Closed {
			err = engine.ErrStopped
		}
		for _, p := range batch {
			f.Host.Resolve([]engine.Outcome{{Ref: p.Ref, Err: err}})
		}
	case f.Holding:
		f.Held = append(f.Held, batch...)
	default:
		f.commit(batch)
	}
}

func (f *Engine) commit(batch []engine.Proposal) {
	out := make([]engine.Entry, 0, len(batch))
	for _, p := range batch {
		f.Last += 2
		out = append(out, engine.Entry{Position: f.Last, Term: f.term + 1, Kind: p.Kind, Data: p.Data})
		f.Host.Resolve([]engine.Outcome{{Ref: p.Ref, Position: f.Last}})
	}
	f.Last++
	f.CommitEntries(out, f.Last)
}

// CommitEntries commits entries on this engine and on its followers.
func (f *Engine) CommitEntries(es []engine.Entry, through engine.Position) {
	f.Log = append(f.Log, es...)
	f.Last = through
	if !f.Closed {
		f.Host.Announce(es, through)
	}
	for _, o := range f.Followers {
		o.Mu.Lock()
		o.CommitEntries(es, through)
		o.Mu.Unlock()
	}
}

// Append commits entries as if another replica had proposed them.
func (f *Engine) Append(es ...engine.Entry) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for i := range es {
		f.Last++
		es[i].Position, es[i].Term = f.Last, f.term+1
	}
	f.Log = append(f.Log, es...)
	f.Host.Announce(es, f.Last)
}

// Release ends Hold. It commits the delayed proposals and announces them in one call.
func (f *Engine) Release() {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Holding = false
	f.commit(f.Held)
	f.Held = nil
}

func (f *Engine) Hold() {
	f.Mu.Lock()
	f.Holding = true
	f.Mu.Unlock()
}

func (f *Engine) HeldCount() int {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return len(f.Held)
}

// Install acts as if a snapshot from another replica had arrived.
func (f *Engine) Install(at engine.Position, payload []byte) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Log, f.oldest, f.Last = nil, at+1, at
	f.snapAt, f.Snap = at, payload
	f.Host.Install(at)
}

// CopyLog copies the log and the snapshot of another engine. It does not notify the host.
func (f *Engine) CopyLog(o *Engine) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.snapAt, f.Snap, f.Log, f.oldest, f.Last = o.snapAt, o.Snap, slices.Clone(o.Log), o.oldest, o.Last
}

func (f *Engine) NotifyChanged() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// Lead starts a new term. The argument says whether this engine is the leader in that term.
func (f *Engine) Lead(leads bool) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.NotLeader = !leads
	f.term++
	f.NotifyChanged()
}

func (f *Engine) ReadIndex(context.Context) (engine.Position, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.NotLeader {
		return 0, engine.ErrNotLeader
	}
	return f.Last, nil
}

// ReadIndexAsync implements engine.AsyncReader.
func (f *Engine) ReadIndexAsync(done func(engine.Position, error)) {
	done(f.ReadIndex(context.Background()))
}

func (f *Engine) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if from < f.oldest {
		return nil, 0, &engine.CompactedError{Oldest: f.oldest}
	}
	i, _ := slices.BinarySearchFunc(f.Log, from, func(e engine.Entry, p engine.Position) int { return int(e.Position) - int(p) })
	var out []engine.Entry
	for n := 0; i < len(f.Log) && n < maxBytes; i++ {
		out = append(out, f.Log[i])
		n += len(f.Log[i].Data)
	}
	if i < len(f.Log) {
		return out, out[len(out)-1].Position, nil
	}
	return out, f.Last, nil
}

// FailSnapshots makes Snapshot return err, until FailSnapshots is called with nil.
func (f *Engine) FailSnapshots(err error) {
	f.Mu.Lock()
	f.snapFail = err
	f.Mu.Unlock()
}

func (f *Engine) Snapshot(_ context.Context, at engine.Position, payload io.WriterTo) error {
	var b bytes.Buffer
	if _, err := payload.WriteTo(&b); err != nil {
		return err
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.snapFail != nil {
		return f.snapFail
	}
	if at <= f.snapAt {
		return nil
	}
	f.snapAt, f.Snap = at, b.Bytes()
	if f.KeepLog {
		return nil
	}
	f.Log = slices.DeleteFunc(f.Log, func(e engine.Entry) bool { return e.Position <= at })
	f.oldest = at + 1
	return nil
}

func (f *Engine) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.snapAt == 0 {
		return 0, nil, engine.ErrNoSnapshot
	}
	return f.snapAt, io.NopCloser(bytes.NewReader(f.Snap)), nil
}

func (f *Engine) Change(context.Context, engine.Change, uint64) error {
	return engine.ErrUnsupported
}

func (f *Engine) Transfer(_ context.Context, to engine.NodeID) error {
	f.Mu.Lock()
	f.transfers = append(f.transfers, to)
	n, then := len(f.transfers), f.OnTransfer
	f.Mu.Unlock()
	if then == nil {
		return nil
	}
	return then(n)
}

func (f *Engine) Transferred() []engine.NodeID {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return slices.Clone(f.transfers)
}

func (f *Engine) Features() engine.Features { return engine.Features{} }

func (f *Engine) Close(context.Context) error {
	f.Mu.Lock()
	f.Closed = true
	f.Mu.Unlock()
	return nil
}

func (f *Engine) Changed() <-chan struct{} {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.changed
}

func (f *Engine) Status() engine.Status {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	self := cmp.Or(f.Self, "self")
	s := engine.Status{Role: engine.RoleLeader, Term: 1 + f.term, Leader: self, Last: f.Last, Commit: f.Last, First: f.oldest, Snapshot: f.snapAt,
		Membership: engine.Membership{ID: 1, Members: append([]engine.Member{{ID: self}}, f.Members...), Committed: true}, Peers: f.Peers}
	if f.NotLeader {
		s.Role, s.Leader = engine.RoleFollower, "other"
	}
	return s
}

// AnnounceAll announces the whole log as committed. It is needed after a start with
// CommitUnknown.
func (f *Engine) AnnounceAll() {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Host.Announce(slices.Clone(f.Log), f.Last)
}
