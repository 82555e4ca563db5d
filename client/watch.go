package client

import (
	"context"
	"errors"
	"iter"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/kvwatch"
)

// WatchOptions configure WatchPrefix.
type WatchOptions struct {
	// From is where an earlier watch ended: the text form of the Position of its last
	// change. "now" yields only future changes. If From is empty, the watch first yields all
	// items that exist.
	From string
	// KeysOnly omits the values.
	KeysOnly bool
}

// WatchPrefix yields the items whose keys begin with prefix, and then every later change of
// such keys, in order. When a node fails, the watch continues on another node, and neither
// misses nor repeats a change. When ctx ends, or when a retry cannot help, the watch yields an
// error and ends. After ErrCompacted or ErrOtherHistory, watch again without From.
//
// A change of kind kv.Progress comes after the existing items and then every 15 s. It is about
// no item and has only a new position. If you store the positions of changes, also store the
// position of this change.
func (k KV) WatchPrefix(ctx context.Context, prefix string, o WatchOptions) iter.Seq2[kv.Change, error] {
	return func(yield func(kv.Change, error) bool) {
		var after kv.Position
		watch := kv.NewWatch(prefix, o.KeysOnly)
		if o.From != "" {
			var err error
			if after, err = kv.ParsePosition(o.From); err != nil {
				yield(kv.Change{}, &Error{Code: pb.CodeInvalid, Message: err.Error()})
				return
			}
			watch = kv.ContinueWatch(prefix, o.KeysOnly, after)
		}
		if err := kv.CheckQuery(watch.Query()); err != nil {
			yield(kv.Change{}, &Error{Code: pb.CodeInvalid, Message: err.Error()})
			return
		}
		err := kvwatch.Run(ctx, watch, &watchSource{g: k.g, last: Token{Number: kvwatch.StartsAfter(after)}}, func(changes []kv.Change) error {
			for _, c := range changes {
				if !yield(c, nil) {
					return errWatchStopped
				}
			}
			return nil
		})
		if !errors.Is(err, errWatchStopped) {
			yield(kv.Change{}, watchError(err))
		}
	}
}

var errWatchStopped = errors.New("the caller ended the watch")

func watchError(err error) error {
	code := ""
	switch {
	case errors.Is(err, kv.ErrCompacted):
		code = pb.CodeCompacted
	case errors.Is(err, kv.ErrOtherHistory):
		code = pb.CodeOtherHistory
	case errors.Is(err, kvwatch.ErrNoWatch):
		code = pb.CodeUnsupported
	default:
		return err
	}
	return &Error{Code: code, Message: err.Error(), cause: err}
}

// watchSource lets a watch read from any replica.
type watchSource struct {
	g    *Group
	last Token // the newest state that this watch has heard of
}

// Ask implements kvwatch.Source.
func (w *watchSource) Ask(ctx context.Context, q []byte, fresh bool) ([]byte, [16]byte, error) {
	o := ReadOptions{Consistency: Stale, After: w.last, follows: true}
	if fresh {
		o.Consistency = Linearizable
	}
	a, err := w.g.Query(ctx, q, o)
	if errors.Is(err, ErrOtherHistory) {
		err = kv.ErrOtherHistory
	}
	if err == nil {
		w.last = a.Token
	}
	return a.Value, a.Token.History, err
}

// Wait implements kvwatch.Source.
func (w *watchSource) Wait(ctx context.Context) error {
	now, err := w.g.WaitAfter(ctx, w.last)
	if errors.Is(err, ErrOtherHistory) {
		return kv.ErrOtherHistory
	}
	// The next Ask may reach a replica that is behind, and must wait for it to catch up.
	w.last.Number = max(w.last.Number, now.Number)
	return err
}
