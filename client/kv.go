package client

import (
	"context"
	"errors"
	"iter"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
)

// KV is a client of a group that runs the bundled key-value machine. Changes are
// executed exactly once; see Group.Propose for errors.
type KV struct {
	g     *Group
	keyed *Keyed // nil without an idempotency key
}

// KV returns the group as a key-value store.
func (g *Group) KV() KV { return KV{g: g} }

// Written is the result of changing one key.
type Written struct {
	// Token identifies the state after the change. A read whose ReadOptions.After is this Token
	// returns a state that includes the change.
	Token Token
	// Revision is the key's new revision; after a delete, the revision that was deleted.
	Revision uint64
	// Existed is false if there was nothing to delete.
	Existed bool
	// Number is the counter's value after Add, the value's length after Append.
	Number int64
	// Duplicate is as in [Result].
	Duplicate bool
}

// Put sets key to value. If ttl is above zero, the key expires after that time.
func (k KV) Put(ctx context.Context, key string, value []byte, ttl time.Duration) (Written, error) {
	return k.change(ctx, kv.Put(key, value, ttl))
}

// CAS sets key only if its current revision is the given one. Revision 0 means that the key
// does not exist. If the revision differs, CAS fails with ErrConflict, whose Index is the
// current revision.
func (k KV) CAS(ctx context.Context, key string, revision uint64, value []byte, ttl time.Duration) (Written, error) {
	return k.change(ctx, kv.CAS(key, revision, value, ttl))
}

// Delete removes key. A missing key is not an error.
func (k KV) Delete(ctx context.Context, key string) (Written, error) {
	return k.change(ctx, kv.Delete(key))
}

// DeleteIf removes key only if its current revision is the given one; otherwise it
// fails with ErrConflict.
func (k KV) DeleteIf(ctx context.Context, key string, revision uint64) (Written, error) {
	return k.change(ctx, kv.DeleteIf(key, revision))
}

// Add adds delta to the counter at key.
func (k KV) Add(ctx context.Context, key string, delta int64) (Written, error) {
	return k.change(ctx, kv.Add(key, delta))
}

// Append appends value to the key's value.
func (k KV) Append(ctx context.Context, key string, value []byte) (Written, error) {
	return k.change(ctx, kv.Append(key, value))
}

// Txn executes a transaction with conditions. Outcome.OK tells whether the conditions
// held.
func (k KV) Txn(ctx context.Context, t kv.Txn) (kv.Outcome, Token, error) {
	o, res, err := k.command(ctx, t.Command())
	return o, res.Token, err
}

// Transact is like Txn, and tells which conditions did not hold. A condition that does not
// hold is no error: see kv.Report.
//
// With an idempotency key, it tells that only if [kv.Txn.OnlyReportIsLarge] is true.
func (k KV) Transact(ctx context.Context, t kv.Txn) (kv.Report, Token, error) {
	o, token, err := k.transact(ctx, t)
	if err != nil {
		return kv.Report{}, token, err
	}
	return t.ReportOf(o), token, nil
}

// transact sends the transaction again without its report if that is too large. Under one idempotency key it can send
// only one form, and chooses it as the HTTP API does.
func (k KV) transact(ctx context.Context, t kv.Txn) (kv.Outcome, Token, error) {
	if k.keyed != nil && !t.OnlyReportIsLarge() {
		return k.Txn(ctx, t)
	}
	o, token, err := k.Txn(ctx, t.Reported())
	switch {
	case !errors.Is(err, ErrRefused) || !kv.IsReportTooLarge(err.Error()):
		return o, token, err
	case k.keyed != nil: // the conditions did not hold, and there was nothing to execute
		return kv.Outcome{Op: kv.OpTxn}, token, nil
	}
	return k.Txn(ctx, t)
}

func (k KV) change(ctx context.Context, command []byte) (Written, error) {
	o, res, err := k.command(ctx, command)
	return Written{Token: res.Token, Revision: o.Revision, Existed: o.OK, Number: o.Number, Duplicate: res.Duplicate}, err
}

func (k KV) propose(ctx context.Context, command []byte) (Result, error) {
	if k.keyed != nil {
		return k.keyed.Propose(ctx, command)
	}
	return k.g.Propose(ctx, command)
}

func (k KV) command(ctx context.Context, command []byte) (kv.Outcome, Result, error) {
	if err := kv.CheckCommand(command); err != nil {
		return kv.Outcome{}, Result{}, &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	res, err := k.propose(ctx, command)
	if err != nil && !errors.Is(err, ErrRefused) {
		return kv.Outcome{}, Result{}, err
	}
	o, derr := kv.DecodeOutcome(res.Value)
	switch {
	case derr == nil && o.Conflict():
		return o, res, &Error{Code: pb.CodeConflict, Index: o.Revision, Duplicate: res.Duplicate, Message: "the key's revision is not the given one; nothing was written"}
	case err != nil:
		return o, res, err
	case derr != nil:
		return o, res, notKV(derr)
	}
	return o, res, nil
}

func notKV(err error) error {
	return &Error{Code: pb.CodeInternal, Happened: Maybe, Message: "the group does not run the key-value machine: its answer cannot be decoded: " + err.Error()}
}

// Get reads key; found is false if the key does not exist.
func (k KV) Get(ctx context.Context, key string, o ReadOptions) (item kv.Item, found bool, t Token, err error) {
	a, err := k.query(ctx, kv.GetQuery(key), o)
	if err != nil {
		return kv.Item{}, false, Token{}, err
	}
	item, found, err = kv.DecodeItem(a.Value)
	if err != nil {
		return kv.Item{}, false, Token{}, notKV(err)
	}
	return item, found, a.Token, nil
}

// List reads the items that l selects. The result "more" tells whether further items match l.
func (k KV) List(ctx context.Context, l kv.List, o ReadOptions) (items []kv.Item, more bool, err error) {
	a, err := k.query(ctx, kv.ListQuery(l), o)
	if err != nil {
		return nil, false, err
	}
	items, more, err = kv.DecodeList(a.Value)
	if err != nil {
		return nil, false, notKV(err)
	}
	return items, more, nil
}

func (k KV) query(ctx context.Context, q []byte, o ReadOptions) (Answer, error) {
	if err := kv.CheckQuery(q); err != nil {
		return Answer{}, &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	return k.g.Query(ctx, q, o)
}

// Event is one state of a watched key.
type Event struct {
	// Item is the key's state; its Revision is 0 if the key does not exist.
	Item  kv.Item
	Found bool
	Token Token
}

// Watch yields one key's state now and after each change, also an expiry, until ctx ends. Quick successive
// changes may be combined into one event. The last state is always yielded. After a restore, the
// restored state is an event. Watch ends with an error like [Group.WaitIndex].
func (k KV) Watch(ctx context.Context, key string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := &keyWatcher{k: k, key: key, yield: yield}
		err := w.read(ctx)
		for err == nil {
			if err = w.followEvents(ctx); errors.Is(err, ErrUnsupported) {
				err = w.followCommands(ctx)
			}
		}
		if !errors.Is(err, errWatchStopped) {
			yield(Event{}, err)
		}
	}
}

// A keyWatcher reads a key whenever it may have changed.
type keyWatcher struct {
	k     KV
	key   string
	yield func(Event, error) bool
	seen  *Event // the last one that was yielded
	last  Answer // of the last read, without its value
}

func (w *keyWatcher) read(ctx context.Context) error {
	a, err := w.k.query(ctx, kv.GetQuery(w.key), ReadOptions{follows: true})
	if err != nil {
		return err
	}
	item, found, err := kv.DecodeItem(a.Value)
	if err != nil {
		return notKV(err)
	}
	w.last = Answer{Token: a.Token, Time: a.Time}
	if w.seen == nil || item.Revision != w.seen.Item.Revision || a.Token.History != w.seen.Token.History {
		if w.seen = (&Event{Item: item, Found: found, Token: a.Token}); !w.yield(*w.seen, nil) {
			return errWatchStopped
		}
	}
	return nil
}

// followEvents reads the key when its events have begun, and after each of them. It returns nil if they
// must begin anew.
func (w *keyWatcher) followEvents(ctx context.Context) (err error) {
	begun := false
	for e, failure := range w.k.g.Events(ctx, w.key, EventOptions{Progress: true}) {
		switch {
		case errors.Is(failure, ErrCompacted), errors.Is(failure, ErrOtherHistory):
			return nil
		case failure != nil:
			return failure
		case begun && (e.Progress || e.Time.Before(w.last.Time)): // the last read includes that event
			continue
		}
		if begun, err = true, w.read(ctx); err != nil {
			break
		}
	}
	return err
}

// followCommands reads the key after each command, for stored builds and feature levels without events.
func (w *keyWatcher) followCommands(ctx context.Context) error {
	for {
		if _, err := w.k.g.WaitAfter(ctx, w.last.Token); err != nil && !errors.Is(err, ErrOtherHistory) {
			return err
		}
		if err := w.read(ctx); err != nil {
			return err
		}
	}
}
