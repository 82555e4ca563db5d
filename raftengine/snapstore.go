package raftengine

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/files/durable"
	"github.com/diarchy/diarchy/internal/hlog"
	"github.com/hashicorp/raft"
)

// snapshotStore stores the newest snapshots in raft.FileSnapshotStore's format. It hides
// damaged snapshots, so that raft and the host fall back to the previous one. It also refuses
// the leader's snapshot if this replica already has its entries.
//
// Both raft and the engine write snapshots through this store.
type snapshotStore struct {
	back raft.SnapshotStore
	dir  string // "" for memory
	log  *slog.Logger
	// checkNeeded returns an error if raft must not install a snapshot that ends at the given entry.
	checkNeeded func(last entryID) error
	makeRoom    func() // called if a snapshot fails, perhaps because the disk is full

	mu         sync.Mutex
	damagedIDs map[string]bool
	newest     entryID
}

const (
	snapshotDir = "snapshots" // as raft.FileSnapshotStore names it
	unfinished  = ".tmp"
)

func openSnapshots(dir string, log *slog.Logger) (*snapshotStore, error) {
	s := &snapshotStore{dir: dir, log: log, damagedIDs: map[string]bool{}, checkNeeded: func(entryID) error { return nil }, makeRoom: func() {}}
	if dir == "" {
		s.back = &memorySnapshots{}
		return s, nil
	}
	if err := durable.MkdirAll(filepath.Join(dir, snapshotDir), 0o755); err != nil { // raft would not sync the name
		return nil, fmt.Errorf("make the directory of snapshots: %w", err)
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, snapshotsKept, hlog.New(log, "snapshots", slog.LevelWarn))
	if err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", dir, err)
	}
	s.back = files
	if err := s.removeUnfinished(); err != nil {
		return nil, err
	}
	all, err := s.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots in %s: %w", dir, err)
	}
	if len(all) > 0 {
		s.newest = entryID{all[0].Term, all[0].Index}
	}
	return s, nil
}

// removeUnfinished removes snapshots that a crash left half written.
func (s *snapshotStore) removeUnfinished() error {
	left, err := filepath.Glob(filepath.Join(s.dir, snapshotDir, "*"+unfinished))
	if err != nil {
		return fmt.Errorf("look for unfinished snapshots: %w", err)
	}
	for _, p := range left {
		if err := os.RemoveAll(p); err != nil {
			return fmt.Errorf("remove unfinished snapshot: %w", err)
		}
	}
	return nil
}

func (s *snapshotStore) damagedCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.damagedIDs)
}

// newestIndex returns the newest durable snapshot's index, or 0. It reads no disk.
func (s *snapshotStore) newestIndex() uint64 { return s.newestEntry().index }

// newestEntry returns the last entry whose effect is in the newest durable snapshot.
func (s *snapshotStore) newestEntry() entryID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.newest
}

// List implements raft.SnapshotStore: newest first, without damaged ones.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	all, err := s.back.List()
	if err != nil {
		return nil, err
	}
	for _, m := range all {
		if err := s.checkMeta(m); err != nil {
			s.markDamaged(m.ID, err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(all, func(m *raft.SnapshotMeta) bool { return s.damagedIDs[m.ID] }), nil
}

// sumFile holds the checksum of a snapshot's meta.json. raft computes its own checksum from the
// state only.
const (
	sumFile  = "meta.sum"
	metaFile = "meta.json"
)

// checkMeta detects a damaged meta.json. Snapshots of older releases have no checksum for it;
// their term and index must match the directory's name.
func (s *snapshotStore) checkMeta(m *raft.SnapshotMeta) error {
	if s.dir == "" {
		return nil
	}
	dir := filepath.Join(s.dir, snapshotDir, m.ID)
	want, err := os.ReadFile(filepath.Join(dir, sumFile))
	if errors.Is(err, fs.ErrNotExist) {
		if !strings.HasPrefix(m.ID, fmt.Sprintf("%d-%d-", m.Term, m.Index)) {
			return fmt.Errorf("%s does not match its directory's name: entry %d of term %d", metaFile, m.Index, m.Term)
		}
		return nil
	}
	if err != nil {
		return err
	}
	sum, err := metaSum(dir)
	if err == nil && string(sum) != string(want) {
		err = fmt.Errorf("%s does not match its checksum", metaFile)
	}
	return err
}

func metaSum(dir string) ([]byte, error) {
	b, err := os.ReadFile(filepath.Join(dir, metaFile))
	return fmt.Appendf(nil, "%016x\n", xxhash.Sum64(b)), err
}

// Open implements raft.SnapshotStore. raft's store first verifies the whole file's checksum.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.back.Open(id)
	if err != nil {
		s.markDamaged(id, err)
		return nil, nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	return meta, &snapshotReader{ReadCloser: r, meta: meta}, nil
}

// markDamaged hides a snapshot that cannot be opened, unless it was deleted because newer ones
// exist.
func (s *snapshotStore) markDamaged(id string, err error) {
	s.mu.Lock()
	known := s.damagedIDs[id]
	s.mu.Unlock()
	if known {
		return
	}
	all, listErr := s.back.List()
	if listErr != nil || !slices.ContainsFunc(all, func(m *raft.SnapshotMeta) bool { return m.ID == id }) {
		return
	}
	s.log.Error("a snapshot is damaged; using the previous one", "snapshot", id, "err", err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.damagedIDs[id] = true
	s.newest = entryID{}
	for _, m := range all {
		if !s.damagedIDs[m.ID] && m.Index > s.newest.index {
			s.newest = entryID{m.Term, m.Index}
		}
	}
}

// snapshotReader tells raft's FSM which snapshot it is given.
type snapshotReader struct {
	io.ReadCloser
	meta *raft.SnapshotMeta
}

// Create implements raft.SnapshotStore. raft calls it to install the leader's snapshot. raft
// does not check whether it already has the snapshot's entries, so Create does.
func (s *snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if err := s.checkNeeded(entryID{term, index}); err != nil {
		return nil, err
	}
	return s.create(v, index, term, conf, confIndex, t)
}

func (s *snapshotStore) create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.back.Create(v, index, term, conf, confIndex, t)
	if err != nil {
		return nil, err
	}
	return &snapshotSink{SnapshotSink: sink, store: s, last: entryID{term, index}}, nil
}

type snapshotSink struct {
	raft.SnapshotSink
	store *snapshotStore
	last  entryID
}

// Cancel implements raft.SnapshotSink.
func (k *snapshotSink) Cancel() error {
	k.store.makeRoom()
	return k.SnapshotSink.Cancel()
}

// Close makes the snapshot durable. raft's own Close does not sync the snapshot's directory,
// and writes no checksum for meta.json.
func (k *snapshotSink) Close() error {
	if k.store.dir != "" {
		// The names of the files must be durable before raft publishes the snapshot and deletes an older one.
		if err := durable.SyncDir(filepath.Join(k.store.dir, snapshotDir, k.ID()+unfinished)); err != nil {
			return errors.Join(err, k.Cancel())
		}
	}
	if err := k.SnapshotSink.Close(); err != nil {
		return err
	}
	if k.store.dir != "" {
		dir := filepath.Join(k.store.dir, snapshotDir, k.ID())
		sum, err := metaSum(dir)
		if err == nil {
			err = durable.WriteFile(filepath.Join(dir, sumFile), sum, 0o600)
		}
		if err != nil {
			return err
		}
	}
	k.store.mu.Lock()
	if k.last.index > k.store.newest.index {
		k.store.newest = k.last
	}
	k.store.mu.Unlock()
	return nil
}

// memorySnapshots keeps snapshots in memory, for tests. Unlike raft's own in-memory store, it
// lists a snapshot only when it is complete.
type memorySnapshots struct {
	mu   sync.Mutex
	kept []*memorySnapshot // newest first
}

type memorySnapshot struct {
	meta raft.SnapshotMeta
	data []byte
}

func (m *memorySnapshots) Create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &memorySink{store: m, snap: &memorySnapshot{meta: raft.SnapshotMeta{
		Version: v, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term,
		Configuration: conf.Clone(), ConfigurationIndex: confIndex,
	}}}, nil
}

func (m *memorySnapshots) List() ([]*raft.SnapshotMeta, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []*raft.SnapshotMeta
	for _, s := range m.kept {
		meta := s.meta
		out = append(out, &meta)
	}
	return out, nil
}

func (m *memorySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.kept {
		if s.meta.ID == id {
			meta := s.meta
			return &meta, io.NopCloser(bytes.NewReader(s.data)), nil
		}
	}
	return nil, nil, engine.ErrNoSnapshot
}

type memorySink struct {
	store *memorySnapshots
	snap  *memorySnapshot
}

func (k *memorySink) ID() string { return k.snap.meta.ID }

func (k *memorySink) Write(b []byte) (int, error) {
	k.snap.data = append(k.snap.data, b...)
	return len(b), nil
}

func (k *memorySink) Cancel() error { return nil }

func (k *memorySink) Close() error {
	k.snap.meta.Size = int64(len(k.snap.data))
	m := k.store
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kept = slices.DeleteFunc(m.kept, func(s *memorySnapshot) bool { return s.meta.ID == k.snap.meta.ID })
	m.kept = append(m.kept, k.snap)
	slices.SortFunc(m.kept, func(a, b *memorySnapshot) int { return int(b.meta.Index) - int(a.meta.Index) })
	m.kept = m.kept[:min(len(m.kept), snapshotsKept)]
	return nil
}
