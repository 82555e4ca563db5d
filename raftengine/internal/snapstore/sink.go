package snapstore

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

// Create implements raft.SnapshotStore. raft calls it to install the leader's snapshot. raft
// does not check whether it already has the snapshot's entries, so Create does.
func (s *Store) Create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if s.CheckNeeded != nil {
		if err := s.CheckNeeded(logstore.EntryID{Term: term, Index: index}); err != nil {
			return nil, err
		}
	}
	return s.CreateOwn(v, index, term, conf, confIndex, t)
}

// CreateOwn is Create for a snapshot that this replica takes.
func (s *Store) CreateOwn(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	// raft exports no other way to fill in a description, with its own encoding of the field Peers.
	describer := raft.NewInmemSnapshotStore()
	if _, err := describer.Create(v, index, term, conf.Clone(), confIndex, t); err != nil {
		return nil, err
	}
	described, err := describer.List()
	if err != nil {
		return nil, err
	}
	k := &sink{store: s, meta: meta{SnapshotMeta: *described[0]}, sum: newStateSum()}
	if err = k.makeDir(); err == nil {
		k.state, err = k.create(StateFile)
	}
	if err != nil {
		return nil, errors.Join(err, k.Cancel())
	}
	k.buffer = bufio.NewWriterSize(io.MultiWriter(k.state, k.sum), bufferBytes)
	return k, nil
}

// sink is a snapshot that is being written.
type sink struct {
	store *Store
	dir   string // its present path
	meta  meta

	state  *storage.Stream // nil when closed
	sum    hash.Hash
	buffer *bufio.Writer
	ended  bool // published or removed

	retained []uint64
}

// Retain keeps a result of CreateOwn from replacing the snapshots at the given indexes. Call it before Close.
func Retain(own raft.SnapshotSink, indexes []uint64) { own.(*sink).retained = indexes }

// makeDir chooses an ID that no other snapshot has, and creates the directory.
func (k *sink) makeDir() error {
	if _, err := k.store.fs.Stat(k.store.dir); errors.Is(err, fs.ErrNotExist) { // somebody has removed it
		if err := storage.MkdirAll(k.store.fs, k.store.dir, 0o755); err != nil {
			return err
		}
	}
	for ms := time.Now().UnixMilli(); ; ms++ {
		k.meta.ID = fmt.Sprintf(nameFormat, k.meta.Term, k.meta.Index, ms)
		final := filepath.Join(k.store.dir, k.meta.ID)
		if _, err := k.store.fs.Lstat(final); err == nil {
			continue
		}
		k.dir = final + Unfinished
		if err := k.store.fs.Mkdir(k.dir, 0o755); !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
}

// create creates one of the snapshot's files. As in raft.FileSnapshotStore, whoever may read the
// directory may read the file.
func (k *sink) create(name string) (*storage.Stream, error) {
	fsys := k.store.fs
	dir, err := fsys.Stat(k.dir)
	if err != nil {
		return nil, err
	}
	f, err := storage.Create(fsys, filepath.Join(k.dir, name))
	if err == nil && name != SumFile {
		_ = fsys.Chmod(f.Name(), dir.Mode()&0o666) // some file systems have no permissions
	}
	return f, err
}

// ID implements raft.SnapshotSink.
func (k *sink) ID() string { return k.meta.ID }

// Write implements raft.SnapshotSink.
func (k *sink) Write(p []byte) (int, error) {
	if faults := k.store.Faults; faults != nil {
		if err := faults.Store(); err != nil {
			return 0, err
		}
	}
	n, err := k.buffer.Write(p)
	k.meta.Size += int64(n)
	return n, err
}

// Cancel implements raft.SnapshotSink. It does nothing after Close.
func (k *sink) Cancel() error {
	if k.ended {
		return nil
	}
	k.ended = true
	if k.store.MakeRoom != nil {
		k.store.MakeRoom()
	}
	if k.state != nil {
		_ = k.state.Close() // its content is given up
	}
	if k.dir == "" {
		return nil
	}
	return k.store.fs.RemoveAll(k.dir)
}

// Close implements raft.SnapshotSink. It makes the snapshot durable, or removes it if that fails.
func (k *sink) Close() error {
	if k.ended {
		return nil
	}
	if err := k.makeDurable(); err != nil {
		return errors.Join(err, k.Cancel())
	}
	k.ended = true
	return k.store.publish(k.meta.SnapshotMeta, k.retained)
}

// makeDurable gives the snapshot its name only when all its files and their names are durable.
func (k *sink) makeDurable() error {
	s := k.store
	if s.Faults != nil {
		if err := s.Faults.Sync(); err != nil {
			return err
		}
	}
	state := k.state
	k.state = nil
	if err := errors.Join(k.buffer.Flush(), state.Sync(), state.Close()); err != nil {
		return err
	}
	k.meta.CRC = k.sum.Sum(nil)
	b, err := json.Marshal(&k.meta)
	if err != nil {
		return err
	}
	b = append(b, '\n')
	if err := errors.Join(k.put(MetaFile, b), k.put(SumFile, metaSum(b)), s.fs.SyncDir(k.dir)); err != nil {
		return err
	}
	final := filepath.Join(s.dir, k.meta.ID)
	if err := s.fs.Rename(k.dir, final); err != nil {
		return err
	}
	k.dir = final
	return s.fs.SyncDir(s.dir)
}

// put writes and syncs a small file.
func (k *sink) put(name string, content []byte) error {
	f, err := k.create(name)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Sync(), f.Close())
}
