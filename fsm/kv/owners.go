package kv

import (
	"bytes"
	"cmp"

	"github.com/diarchy/diarchy/fsm"
)

// An owner is the caller that an item belongs to, shifted left by one bit, or 0 for none. The lowest bit
// says that the item is a lock. One word keeps an item within its size class. Snapshots contain it.
type owner uint64

func ownerOf(caller uint64, lock bool) owner {
	if lock {
		return owner(caller<<1 | 1)
	}
	return owner(caller << 1)
}

func (o owner) caller() uint64 { return uint64(o >> 1) }
func (o owner) locks() bool    { return o&1 != 0 }

func lessByOwner(a, b *item) bool {
	if c := cmp.Or(cmp.Compare(a.owner.caller(), b.owner.caller()), cmp.Compare(a.revision, b.revision)); c != 0 {
		return c < 0
	}
	return bytes.Compare(a.key, b.key) < 0
}

func lessWaiting(a, b *item) bool {
	return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.revision, b.revision)) < 0
}

// enqueue adds a waiter. A waiter is the item that the lock will be when it is granted, so its revision
// is the number of its call.
func (s *store) enqueue(it *item) {
	s.waiting.ReplaceOrInsert(it)
	s.link(it)
}

// dequeue removes a waiter, and reports whether the item was one.
func (s *store) dequeue(it *item) bool {
	old, ok := s.waiting.Delete(it)
	s.unlink(old)
	return ok
}

// nextWaiter returns the oldest waiter for a lock, or nil.
func (s *store) nextWaiter(key []byte) (next *item) {
	s.waiting.AscendGreaterOrEqual(&item{key: key}, func(it *item) bool {
		if bytes.Equal(it.key, key) {
			next = it
		}
		return false
	})
	return next
}

// endedBy returns the items and waiters whose call or caller a notice ends. It looks at no others.
func (s *store) endedBy(n fsm.Notice) (items []*item) {
	if s.byOwner.Len() == 0 {
		return nil
	}
	s.byOwner.AscendGreaterOrEqual(&item{owner: ownerOf(n.Caller, false), revision: n.Call}, func(it *item) bool {
		caller := it.owner.caller()
		ended := n.EndsCaller(caller) || n == fsm.Notice{Kind: fsm.CallGivenUp, Caller: caller, Call: it.revision}
		if ended {
			items = append(items, it)
		}
		return ended
	})
	return items
}
