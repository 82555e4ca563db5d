package raftengine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/hashicorp/raft"
)

// Why snapshots can be taken without raft's knowledge.
//
// raft remembers the snapshot that it took or installed last, as lastSnapshotIndex and its
// term. Engine.Snapshot writes newer snapshots without telling raft. The remembered values are
// then old, but they do no harm in any place where raft uses them:
//
//   - The last entry (getLastIndex, getLastEntry) decides votes, appends and the index of a new
//     leader's first entry. raft compares the last entry of the log with that of the remembered
//     snapshot, and uses the higher one. It need not know of a snapshot that Engine.Snapshot took:
//     such a snapshot ends at an applied index, which is never above the log's last entry.
//   - setPreviousLog uses the remembered snapshot's index and term, which stay true. It reads
//     all other terms from the log. So the log keeps the entry at each snapshot's index: after
//     sending a snapshot, the leader looks the entry up. Without the entry, it would send the
//     snapshot again and again. It sends an older snapshot if the newest is corrupt.
//   - setNewLogs returns ErrLogNotFound for deleted entries. raft then sends the store's newest
//     snapshot, whoever wrote it.
//   - A follower looks up a request's entries in its log. Requests reach raft without the entries
//     that the newest snapshot covers (admit.go).
//   - shouldSnapshot and compactLogs serve raft's own snapshots. raft never takes one, because
//     the configured threshold is too high. removeOldLogs empties the log after an install. The
//     deleted entries are older than the snapshot or were never committed (see
//     checkSnapshotNeeded).
//   - At start raft reads the store, and then remembers the newest snapshot. If that snapshot
//     is damaged, raft starts from the older one of the two stored snapshots. This takes
//     longer, but loses nothing: the log holds all entries after the older snapshot.

// Snapshot implements engine.Engine.
func (e *replica) Snapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	if err := e.CheckRunning(); err != nil {
		return err
	}
	n := e.set.numbering
	index := n.index(at)
	switch through := e.fsm.through.Load(); {
	case index > through:
		return engine.ErrInvalid.Because("snapshot at position %d: only %d is committed here", at, n.through(through))
	case index <= e.snaps.Newest().Index:
		return nil
	}
	var entry raft.Log
	if err := e.store.get(index, &entry); err != nil {
		if index <= e.snaps.Newest().Index {
			return nil // a newer snapshot was installed meanwhile
		}
		return fmt.Errorf("snapshot at position %d: read its entry: %w", at, err)
	}
	if held, _, err := n.entries(&entry, nil); err != nil {
		return err
	} else if len(held) > 0 && held[len(held)-1].Position > at {
		return engine.ErrInvalid.Because("snapshot at position %d: the entry there holds later commands too", at)
	}
	conf, ok := e.confs.at(index)
	if !ok {
		return fmt.Errorf("snapshot at position %d: no membership is known there", at)
	}
	sink, err := e.snaps.CreateOwn(1, index, entry.Term, conf.conf, conf.index, e.trans)
	if err != nil {
		return fmt.Errorf("snapshot at position %d: %w", at, err)
	}
	size, err := payload.WriteTo(&cancelableWriter{ctx, sink, e.Stopping()})
	if err != nil {
		return errors.Join(fmt.Errorf("snapshot at position %d: write: %w", at, err), sink.Cancel())
	}
	retained := e.retainedBeside(raft.SnapshotMeta{Index: index, Size: size})
	snapstore.Retain(sink, retained)
	if err := sink.Close(); err != nil {
		return fmt.Errorf("snapshot at position %d: make durable: %w", at, err)
	}
	e.wake()
	return e.compactLog(retained)
}

// cancelableWriter stops a long write when its context ends or the engine stops.
type cancelableWriter struct {
	ctx      context.Context
	w        io.Writer
	stopping <-chan struct{}
}

func (b *cancelableWriter) Write(p []byte) (int, error) {
	select {
	case <-b.ctx.Done():
		return 0, b.ctx.Err()
	case <-b.stopping:
		return 0, engine.ErrStopped
	default:
		return b.w.Write(p)
	}
}

// deleteStep limits how many entries one call deletes, because boltdb blocks all appends during
// such a call.
const deleteStep = 16 << 10

// compactLog deletes the oldest entries of the log, but none from the index of the older of the
// two newest snapshots on, or from a retained index on. It keeps the trailing entries, and those
// that a follower needs after a snapshot (catchup.go).
func (e *replica) compactLog(retained []uint64) error {
	all := e.snaps.Intact()
	if len(all) < snapstore.Kept {
		return nil
	}
	first, last := e.store.bounds()
	oldest := slices.Min(append([]uint64{all[len(all)-1].Index}, retained...))
	high := min(max(oldest, 1)-1, last-min(last, e.trailingEntries(first, last)))
	if from := e.trans.peers.keepFrom(last); from != 0 && !e.set.stock {
		high = min(high, from-1)
	}
	for low := first; low <= high; low += deleteStep {
		if err := e.store.remove(low, min(high, low+deleteStep-1)); err != nil {
			return fmt.Errorf("compact the log: %w", err)
		}
	}
	e.confs.forgetBelow(oldest)
	return nil
}

// OpenSnapshot implements engine.Engine. It returns an error if the newest snapshot is damaged.
// The next call then opens the previous snapshot.
func (e *replica) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	if err := e.CheckRunning(); err != nil {
		return 0, nil, err
	}
	for {
		all := e.snaps.Intact()
		if len(all) == 0 {
			return 0, nil, engine.ErrNoSnapshot
		}
		meta, r, err := e.snaps.Open(all[0].ID)
		if err == nil {
			return e.set.numbering.through(meta.Index), r, nil
		}
		if e.snaps.Newest().Index <= all[0].Index {
			return 0, nil, fmt.Errorf("open snapshot at entry %d: %w", all[0].Index, err)
		}
		// Newer snapshots have replaced this one; try again.
	}
}

// OpenOldestSnapshot implements engine.SnapshotKeeper.
func (e *replica) OpenOldestSnapshot() (engine.Position, io.ReadCloser, error) {
	all := e.continuedSnapshots()
	if len(all) < 2 || e.CheckRunning() != nil {
		return e.OpenSnapshot()
	}
	meta, r, err := e.snaps.Open(all[0].ID)
	if err != nil {
		return 0, nil, err
	}
	return e.set.numbering.through(meta.Index), r, nil
}

// OlderSnapshotBytes implements engine.SnapshotDropper.
func (e *replica) OlderSnapshotBytes() (bytes int64) {
	for i, m := range e.snaps.All() {
		if i > 0 {
			bytes += m.Size
		}
	}
	return bytes
}

// DropOlderSnapshots implements engine.SnapshotDropper.
func (e *replica) DropOlderSnapshots() error {
	if err := e.CheckRunning(); err != nil {
		return err
	}
	return e.snaps.RemoveOlder()
}

// Entries implements engine.Engine. It returns only entries that were already announced
// to the host (see committedFSM.announce).
func (e *replica) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	if err := e.CheckRunning(); err != nil {
		return nil, 0, err
	}
	n, through := e.set.numbering, e.fsm.through.Load()
	index := n.index(max(from, 1))
	if first, _ := e.store.bounds(); index < first {
		return nil, 0, &engine.CompactedError{Oldest: n.at(first, 0)}
	}
	var entries []engine.Entry
	bytes := 0
	for ; index <= through; index++ {
		var l raft.Log
		if err := e.store.get(index, &l); err != nil {
			if first, _ := e.store.bounds(); n.index(from) < first {
				return nil, 0, &engine.CompactedError{Oldest: n.at(first, 0)}
			}
			return nil, 0, fmt.Errorf("entry %d: %w", index, err)
		}
		if l.Type != raft.LogCommand {
			continue
		}
		if bytes += len(l.Data); len(entries) > 0 && bytes > maxBytes {
			break
		}
		var err error
		if entries, _, err = n.entries(&l, entries); err != nil {
			return nil, 0, err
		}
	}
	for len(entries) > 0 && entries[0].Position < from {
		entries = entries[1:]
	}
	return entries, n.through(min(index-1, through)), nil
}
