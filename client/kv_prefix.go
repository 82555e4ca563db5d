package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/kvdelete"
)

// DeleteOptions are the options of [KV.DeletePrefix].
type DeleteOptions struct {
	// All allows the empty prefix, which stands for all keys.
	All bool
	// StepTimeout limits the time of each step; 0 sets no limit.
	StepTimeout time.Duration
}

// DeletePrefix removes all keys that begin with prefix, and returns how many it has removed. It also
// works while the group has no room for other commands.
//
// It is not atomic: it goes through the keys once, in order, and each step removes up to 1,000. A key
// that is written meanwhile may stay. After an error the keys of the earlier steps are gone, and the
// error tells whether the last step happened. Call it again to remove the rest.
func (k KV) DeletePrefix(ctx context.Context, prefix string, o DeleteOptions) (deleted int, err error) {
	if err := k.refuseKey("deleting a prefix"); err != nil {
		return 0, err
	}
	if prefix == "" && !o.All {
		return 0, &Error{Code: pb.CodeInvalid, Message: "the prefix is empty: set DeleteOptions.All to delete all keys"}
	}
	rest := kv.List{Prefix: prefix, Limit: kvdelete.KeysMax, KeysOnly: true}
	for more := true; more && err == nil; {
		var n int
		n, more, err = k.deleteStep(ctx, &rest, o.StepTimeout)
		deleted += n
		if rest.Limit > 1 && (errors.Is(err, ErrTooLarge) || errors.Is(err, ErrRefused)) { // the group has low limits on commands or results
			rest.Limit, more, err = rest.Limit/2, true, nil
		}
	}
	if err != nil && deleted > 0 {
		err = fmt.Errorf("after %d keys were deleted: %w", deleted, err)
	}
	return deleted, err
}

// deleteStep deletes the first keys of a list, and makes the list begin after them.
func (k KV) deleteStep(ctx context.Context, rest *kv.List, timeout time.Duration) (deleted int, more bool, err error) {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	items, more, err := k.List(ctx, *rest, ReadOptions{})
	if err != nil || len(items) == 0 {
		return 0, false, err
	}
	step := kvdelete.Step(items)
	o, _, err := k.Txn(ctx, step)
	if err != nil {
		return 0, false, err
	}
	n := len(step.Then)
	rest.After = items[n-1].Key
	return kvdelete.Deleted(o), more || n < len(items), nil
}
