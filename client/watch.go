package client

import (
	"context"
	"errors"
	"iter"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/kvwatch"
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
// A change of kind kv.Progress comes after the existing items and then at least every 15 s. It is
// about no item and has only a new position. If you store the positions of changes, also store the
// position of this change.
func (k KV) WatchPrefix(ctx context.Context, prefix string, o WatchOptions) iter.Seq2[kv.Change, error] {
	return func(yield func(kv.Change, error) bool) {
		watch, after, err := kvwatch.Open(prefix, o.KeysOnly, o.From)
		if err != nil {
			yield(kv.Change{}, &Error{Code: pb.CodeInvalid, Message: err.Error()})
			return
		}
		w := &watcher{g: k.g, watch: watch, last: Token{Number: kvwatch.StartsAfter(after)}, yield: yield}
		if err := w.receive(ctx); !errors.Is(err, errWatchStopped) {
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
	default:
		return err
	}
	return &Error{Code: code, Message: err.Error(), cause: err}
}

// A watcher lets a node run a watch, and receives the answers.
type watcher struct {
	g     *Group
	watch *kv.Watch
	last  Token // the newest state that this watch has heard of
	yield func(kv.Change, error) bool
}

func (w *watcher) pass(changes []kv.Change) error {
	for _, c := range changes {
		if !w.yield(c, nil) {
			return errWatchStopped
		}
	}
	return nil
}

// receive reads from one node after another, until a retry cannot help.
func (w *watcher) receive(ctx context.Context) error {
	if e := checkText(&pb.WatchKeysRequest{Group: w.g.name}); e != nil { // it would end the other watches too
		return e
	}
	for t := w.g.followTry(); ; {
		failure, end := w.receiveOnce(ctx, t)
		switch {
		case end != nil:
			return end
		case w.g.c.ctx.Err() != nil:
			return new(*errClosed)
		case failure.Code == pb.CodeCompacted:
			return kv.ErrCompacted
		case failure.Code == pb.CodeOtherHistory:
			return kv.ErrOtherHistory
		}
		if e := t.afterFailure(ctx, w.g.c, nil, failure); e != nil {
			return e
		}
	}
}

// receiveOnce reads from one node. It returns that node's failure, or why the watch has ended.
func (w *watcher) receiveOnce(ctx context.Context, t *try) (failure *Error, end error) {
	n, e := t.reach(ctx, w.g.c)
	if e != nil {
		return e, nil
	}
	in := n.watches.join(n)
	defer in.leave()
	beat := w.g.c.expectHeartbeat(in.call.end) // the whole call, or the watch would join it again
	in.send(ctx, &pb.WatchKeysRequest{
		Group: w.g.name, Data: w.watch.Query(), Position: w.watch.Position().String(), History: w.last.History[:], Credit: watchCredit,
	})
	for {
		beat.expect()
		m, e := in.next(ctx)
		beat.stop()
		if e != nil {
			return e, nil
		}
		copy(w.last.History[:], m.History)
		changes, err := w.watch.Answer(m.Answer, w.last.History)
		if err != nil {
			return nil, err
		}
		if m.Progress {
			changes = append(changes, kv.Change{Kind: kv.Progress, Position: w.watch.Position()})
		}
		if err := w.pass(changes); err != nil {
			return nil, err
		}
		t.tries, t.leaderless, t.last = 0, time.Time{}, nil
	}
}
