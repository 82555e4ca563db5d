package kv

import (
	"bytes"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
	"github.com/google/btree"
)

// An item is one key's state. Items in a store are immutable, because snapshots and queries
// share them. The one exception is the spare capacity of the value's array: an append to the
// key writes there, and then the old and the new item share the array (see extended).
type item struct {
	key      []byte
	value    []byte
	revision uint64
	expires  int64 // Unix nanoseconds, 0 for never
	owner    owner
	sum      uint64
}

// newItem copies key and value into one allocation.
func newItem(key, value []byte, revision uint64, expires int64, o owner) *item {
	buf := make([]byte, len(key)+len(value))
	copy(buf, key)
	copy(buf[len(key):], value)
	it := &item{key: buf[:len(key):len(key)], value: buf[len(key):], revision: revision, expires: expires, owner: o}
	it.sum = it.hash()
	return it
}

// hash returns a hash of the key, value, revision, expiry and owner. It includes the length of
// the key, so that key "ab" with value "c" differs from key "a" with value "bc".
func (it *item) hash() uint64 {
	var head [24]byte
	binary.LittleEndian.PutUint64(head[0:], uint64(len(it.key)))
	binary.LittleEndian.PutUint64(head[8:], it.revision)
	binary.LittleEndian.PutUint64(head[16:], uint64(it.expires))
	var d xxhash.Digest
	d.Reset()
	// A Digest's Write never fails.
	_, _ = d.Write(head[:])
	if it.owner != 0 { // other items have the hash that they have in releases without owners
		_, _ = d.Write(binary.LittleEndian.AppendUint64(head[:0], uint64(it.owner)))
	}
	_, _ = d.Write(it.key)
	_, _ = d.Write(it.value)
	return d.Sum64()
}

func (it *item) expired(now int64) bool { return it.expires != 0 && it.expires <= now }

// A store is the machine's whole state. Invariants: the tree "expiring" holds exactly those
// items of byKey that have an expiry, and byOwner those of byKey and waiting that have an owner. sum
// is the sum of the hashes of all items and waiters, so it depends only on the state, not on the
// commands that led to it. size is the sum of their sizes.
type store struct {
	byKey    *btree.BTreeG[*item]
	expiring *btree.BTreeG[*item]
	waiting  *btree.BTreeG[*item] // the waiters for locks (owners.go)
	byOwner  *btree.BTreeG[*item]
	sum      uint64
	size     int64
}

// treeDegree is a compromise. With a higher degree, the first write to a node after a
// snapshot copies more; with a lower degree, a look-up follows more pointers.
const treeDegree = 32

func newStore() store {
	return store{
		byKey: btree.NewG(treeDegree, func(a, b *item) bool { return bytes.Compare(a.key, b.key) < 0 }),
		expiring: btree.NewG(treeDegree, func(a, b *item) bool {
			if a.expires != b.expires {
				return a.expires < b.expires
			}
			return bytes.Compare(a.key, b.key) < 0
		}),
		waiting: btree.NewG(treeDegree, lessWaiting),
		byOwner: btree.NewG(treeDegree, lessByOwner),
	}
}

// live returns the item with probe's key, or nil if it is absent or has expired.
func (s *store) live(probe *item, now int64) *item {
	if it, ok := s.byKey.Get(probe); ok && !it.expired(now) {
		return it
	}
	return nil
}

func (s *store) set(it *item) *item {
	old, _ := s.byKey.ReplaceOrInsert(it)
	s.unlink(old)
	s.link(it)
	return old
}

// link adds a new item to the indexes, the hash and the size.
func (s *store) link(it *item) {
	s.sum += it.sum
	s.size += it.size()
	if it.expires != 0 {
		s.expiring.ReplaceOrInsert(it)
	}
	if it.owner != 0 {
		s.byOwner.ReplaceOrInsert(it)
	}
}

// remove removes the item with probe's key and returns it.
func (s *store) remove(probe *item) *item {
	old, _ := s.byKey.Delete(probe)
	s.unlink(old)
	return old
}

// unlink undoes link.
func (s *store) unlink(old *item) {
	if old == nil {
		return
	}
	s.sum -= old.sum
	s.size -= old.size()
	if old.expires != 0 {
		s.expiring.Delete(old)
	}
	if old.owner != 0 {
		s.byOwner.Delete(old)
	}
}

// due returns the time at which the next item expires, 0 for never.
func (s *store) due() int64 {
	if it, ok := s.expiring.Min(); ok {
		return it.expires
	}
	return 0
}

func (s *store) digest() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 16), uint64(s.byKey.Len()))
	return binary.BigEndian.AppendUint64(b, s.sum)
}
