package kv

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/google/btree"

	"github.com/diarchy/diarchy/fsm"
)

// A snapshot consists of snapshotMagic, the number of items as a uvarint, and the items in key
// order. An item is encoded as in the answer to a query (see appendItem). The last byte of
// snapshotMagic is the version of the format. Equal states give equal bytes. The host detects
// damage; the checks in this file protect only the machine's invariants.
var snapshotMagic = [...]byte{'d', 'k', 'v', 1}

// snapshotWithOwners is the version of a snapshot in which something has an owner, which takes feature
// level 4. Each item is followed by its owner as a uvarint. After the items come the waiters, in the
// same form.
const snapshotWithOwners = 2

type snapshot struct {
	version byte
	trees   []*btree.BTreeG[*item]
}

// Snapshot implements [fsm.Machine].
func (m *Machine) Snapshot(context.Context) (fsm.Snapshot, error) {
	// Clone also modifies the live tree, so queries must be locked out.
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &snapshot{version: snapshotMagic[3], trees: []*btree.BTreeG[*item]{m.store.byKey.Clone()}}
	if m.store.byOwner.Len() > 0 {
		s.version, s.trees = snapshotWithOwners, append(s.trees, m.store.waiting.Clone())
	}
	return s, nil
}

// WriteTo implements [fsm.Snapshot].
func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	out := bufio.NewWriterSize(w, 64<<10)
	n := 0
	write := func(b []byte) bool {
		k, err := out.Write(b)
		n += k
		return err == nil
	}
	scratch := append(snapshotMagic[:3:3], s.version)
	write(scratch)
	for _, tree := range s.trees {
		write(binary.AppendUvarint(scratch[:0], uint64(tree.Len())))
		tree.Ascend(func(it *item) bool {
			write(binary.AppendUvarint(appendBytes(scratch[:0], it.key), uint64(len(it.value))))
			write(it.value) // as in appendItem, but without a copy
			scratch = binary.AppendVarint(binary.AppendUvarint(scratch[:0], it.revision), it.expires)
			if s.version == snapshotWithOwners {
				scratch = binary.AppendUvarint(scratch, uint64(it.owner))
			}
			return write(scratch)
		})
	}
	err := out.Flush() // also returns an earlier error of Write
	return int64(n - out.Buffered()), err
}

// Release implements [fsm.Snapshot]. It does nothing, because the garbage collector
// frees the clone.
func (s *snapshot) Release() {}

// Restore implements [fsm.Machine]. The old state stays in place until the new one is
// complete.
func (m *Machine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if info.Name != "" && info.Name != Name {
		return fmt.Errorf("kv: restore: the snapshot is of machine %q", info.Name)
	}
	fresh, err := readStore(ctx, bufio.NewReaderSize(r, 64<<10))
	if err != nil {
		return fmt.Errorf("kv: restore: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.store, m.done, m.now = fresh, info.Index, info.Time
	// Items may have expired between the snapshot's last command and the snapshot. Such
	// an expiry has the number of the next command, info.Index + 1.
	m.recent = recent{dropped: info.Index, droppedExpiry: info.Index + 1, droppedExpires: info.Time}
	m.share.resize(0)
	return nil
}

func readStore(ctx context.Context, r *bufio.Reader) (store, error) {
	s := newStore()
	var magic [len(snapshotMagic)]byte
	if _, err := io.ReadFull(r, magic[:]); err != nil {
		return s, unexpectedEOF(err)
	}
	if !bytes.Equal(magic[:3], snapshotMagic[:3]) {
		return s, invalid("snapshot: it does not begin as one of kv")
	}
	owners := magic[3] == snapshotWithOwners
	if magic[3] != snapshotMagic[3] && !owners {
		return s, invalid("snapshot: its format is version %d, this is version %d", magic[3], snapshotWithOwners)
	}
	err := readItems(ctx, r, owners, func(last, it *item) error {
		if last != nil && bytes.Compare(last.key, it.key) >= 0 {
			return invalid("snapshot: its keys are not in order at %s", shown(it.key))
		}
		s.set(it)
		return nil
	})
	if err == nil && owners {
		err = readItems(ctx, r, owners, func(last, it *item) error {
			held, ok := s.byKey.Get(it)
			if !ok || !held.owner.locks() || !it.owner.locks() || held.revision >= it.revision || last != nil && !lessWaiting(last, it) {
				return invalid("snapshot: a waiter for %s is out of place", shown(it.key))
			}
			s.enqueue(it)
			return nil
		})
	}
	if err != nil {
		return s, err
	}
	return s, expectEnd(r)
}

// readItems reads a count and that many items. It calls add with each item and the one before it.
func readItems(ctx context.Context, r *bufio.Reader, owners bool, add func(last, it *item) error) error {
	count, err := binary.ReadUvarint(r)
	if err != nil {
		return unexpectedEOF(err)
	}
	var last *item
	for i := range count {
		if i%1024 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		it, err := readSnapshotItem(r, owners)
		if err == nil {
			err = add(last, it)
		}
		if err != nil {
			return err
		}
		last = it
	}
	return nil
}

// storedValueMax is higher than any group's limit on values.
const storedValueMax = 64 << 20

func readSnapshotItem(r *bufio.Reader, owners bool) (*item, error) {
	key, err := readSized(r, MaxKeyBytes)
	if err != nil {
		return nil, err
	}
	if why := keyFault(key); why != "" {
		return nil, invalid("snapshot: %s", why)
	}
	value, err := readSized(r, storedValueMax)
	if err != nil {
		return nil, err
	}
	revision, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, unexpectedEOF(err)
	}
	expires, err := binary.ReadVarint(r)
	if err != nil {
		return nil, unexpectedEOF(err)
	}
	it := &item{key: key, value: value, revision: revision, expires: expires}
	if owners {
		o, err := binary.ReadUvarint(r)
		if err != nil {
			return nil, unexpectedEOF(err)
		}
		if it.owner = owner(o); o != 0 && (it.owner.caller() == 0 || expires != 0) {
			return nil, invalid("snapshot: %s has an invalid owner", shown(key))
		}
	}
	it.sum = it.hash()
	return it, nil
}

// readSized reads a length and that many bytes. A length above limit is an error.
func readSized(r *bufio.Reader, limit uint64) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, unexpectedEOF(err)
	}
	if n > limit {
		return nil, invalid("snapshot: %d bytes where at most %d can be", n, limit)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, unexpectedEOF(err)
	}
	return b, nil
}

// unexpectedEOF turns io.EOF into io.ErrUnexpectedEOF. It is for reads in the middle of a
// snapshot.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

func expectEnd(r *bufio.Reader) error {
	switch _, err := r.ReadByte(); {
	case err == nil:
		return invalid("snapshot: something follows its end")
	case errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}
