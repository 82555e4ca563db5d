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
type KV struct{ g *Group }

// KV returns the group as a key-value store.
func (g *Group) KV() KV { return KV{g} }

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
	return k.command(ctx, t.Command())
}

// Transact is like Txn, and tells which conditions did not hold. A condition that does not
// hold is no error: see kv.Report.
func (k KV) Transact(ctx context.Context, t kv.Txn) (kv.Report, Token, error) {
	o, token, err := k.command(ctx, t.Reported().Command())
	if errors.Is(err, ErrRefused) && kv.IsReportTooLarge(err.Error()) {
		o, token, err = k.command(ctx, t.Command())
	}
	if err != nil {
		return kv.Report{}, token, err
	}
	return t.ReportOf(o), token, nil
}

func (k KV) change(ctx context.Context, command []byte) (Written, error) {
	o, t, err := k.command(ctx, command)
	return Written{Token: t, Revision: o.Revision, Existed: o.OK, Number: o.Number}, err
}

func (k KV) command(ctx context.Context, command []byte) (kv.Outcome, Token, error) {
	if err := kv.CheckCommand(command); err != nil {
		return kv.Outcome{}, Token{}, &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	res, err := k.g.Propose(ctx, command)
	if err != nil && !errors.Is(err, ErrRefused) {
		return kv.Outcome{}, Token{}, err
	}
	o, derr := kv.DecodeOutcome(res.Value)
	switch {
	case derr == nil && o.Conflict():
		return o, res.Token, &Error{Code: pb.CodeConflict, Index: o.Revision, Message: "the key's revision is not the given one; nothing was written"}
	case err != nil:
		return o, res.Token, err
	case derr != nil:
		return o, res.Token, notKV(derr)
	}
	return o, res.Token, nil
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

// Watch yields one key's state now and after each change, until ctx ends. Quick successive
// changes may be combined into one event. The last state is always yielded. After a restore, the
// restored state is an event. Watch ends with an error like [Group.WaitIndex].
func (k KV) Watch(ctx context.Context, key string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		var seen *Event
		for {
			item, found, t, err := k.Get(ctx, key, ReadOptions{follows: true})
			if err != nil {
				yield(Event{}, err)
				return
			}
			if seen == nil || item.Revision != seen.Item.Revision || t.History != seen.Token.History {
				seen = &Event{Item: item, Found: found, Token: t}
				if !yield(*seen, nil) {
					return
				}
			}
			if _, err := k.g.WaitAfter(ctx, t); err != nil && !errors.Is(err, ErrOtherHistory) {
				yield(Event{}, err)
				return
			}
		}
	}
}
