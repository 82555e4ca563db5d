package client

import (
	"context"
	"iter"
)

// An Election chooses one leader among the programs that campaign in it. It is a lock whose value
// describes its holder, so all that is said of [KV.Lock] applies.
type Election struct {
	k   KV
	key string
}

// Election returns the election at key.
func (k KV) Election(key string) Election { return Election{k, key} }

// Elected is the leader of an Election. The zero value says that nobody leads.
type Elected struct {
	// Value is the leader's LockOptions.Value, such as its address.
	Value []byte
	// Token is its fencing token, which rises from one leader to the next.
	Token uint64
}

// Campaign waits until the caller leads. It leads until the lock's Context ends, and resigns with Unlock.
func (e Election) Campaign(ctx context.Context, o LockOptions) (*Lock, error) {
	return e.k.Lock(ctx, e.key, o)
}

// Leader reads who leads.
func (e Election) Leader(ctx context.Context) (Elected, error) {
	item, _, _, err := e.k.Get(ctx, e.key, ReadOptions{})
	return Elected{item.Value, item.Revision}, err
}

// Observe yields who leads, now and after each change. Like [KV.Watch], it may skip a short reign.
func (e Election) Observe(ctx context.Context) iter.Seq2[Elected, error] {
	return func(yield func(Elected, error) bool) {
		for now, err := range e.k.Watch(ctx, e.key) {
			if !yield(Elected{now.Item.Value, now.Item.Revision}, err) {
				return
			}
		}
	}
}
