// Package snapstore is raft's snapshot store on a storage.FS. Its files have the format of
// raft.FileSnapshotStore, which can only use the real file system. Unlike that store, it
// syncs all names, has a checksum for a snapshot's description, and hides damaged snapshots,
// so that raft and the host fall back to the previous one.
//
// Both raft and the engine write snapshots through it. It does not decide when. Read this
// file first. files.go has the format, and sink.go writes a snapshot.
package snapstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

// Kept is the number of snapshots that a store keeps for raft. It keeps older ones only on request: see Retain.
const Kept = 2

// Store holds the newest snapshots of one replica. It reads its directory only when it is
// opened, because nobody else writes there. Its owner sets the exported fields before the
// first use. Each may stay nil.
type Store struct {
	// CheckNeeded returns an error if raft must not install a snapshot that ends at the given entry.
	CheckNeeded func(last logstore.EntryID) error
	MakeRoom    func() // called if a snapshot fails, perhaps because the disk is full
	Faults      *engine.DiskFaults

	fs  storage.FS
	dir string
	log *slog.Logger

	mu      sync.Mutex          // never held while the disk is used
	intact  []raft.SnapshotMeta // newest first; more than Kept after Retain or a crash
	damaged []string            // the names of the other snapshots
	stuck   []string            // the names of snapshots whose removal has failed
}

// Open opens the snapshots in a replica's directory. It removes those that a crash left
// half written.
func Open(fsys storage.FS, replicaDir string, log *slog.Logger) (*Store, error) {
	s := &Store{fs: fsys, dir: filepath.Join(replicaDir, Dir), log: log}
	if err := s.load(); err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", replicaDir, err)
	}
	return s, nil
}

func (s *Store) load() error {
	if err := storage.MkdirAll(s.fs, s.dir, 0o755); err != nil {
		return err
	}
	// A store that may not write must not open, but one on a full disk must. The loop below removes the probe.
	if err := s.fs.Mkdir(filepath.Join(s.dir, "probe"+Unfinished), 0o700); errors.Is(err, fs.ErrPermission) {
		return err
	}
	all, err := s.fs.List(s.dir)
	if err != nil {
		return err
	}
	causes := map[string]error{}
	for _, d := range all {
		name := d.Name()
		if strings.HasSuffix(name, Unfinished) {
			if err := s.fs.RemoveAll(filepath.Join(s.dir, name)); err != nil {
				return err
			}
		} else if _, ours := lastOf(name); ours && d.IsDir() {
			if m, err := s.readMeta(name); err != nil {
				causes[name] = err
			} else {
				s.add(m.SnapshotMeta)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(causes)) {
		// A crash may bring back parts of a snapshot that was removed. That is no damage.
		if last, _ := lastOf(name); len(s.intact) >= Kept && last.Index < s.intact[Kept-1].Index {
			s.stuck = append(s.stuck, name)
		} else {
			s.damaged = append(s.damaged, name)
			s.reportDamage(name, causes[name])
		}
	}
	return s.fs.SyncDir(s.dir) // the last process may have been killed before it synced a name
}

// add puts a snapshot into the list of intact ones. s.mu is held, or the store is not yet shared.
func (s *Store) add(m raft.SnapshotMeta) {
	s.intact = append(s.intact, m)
	slices.SortFunc(s.intact, func(a, b raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
}

// Intact returns the snapshots that are not known to be damaged, newest first.
func (s *Store) Intact() (all []*raft.SnapshotMeta) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.intact[:min(len(s.intact), Kept)] {
		all = append(all, &m)
	}
	return all
}

// All is Intact with the older snapshots too.
func (s *Store) All() []raft.SnapshotMeta {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.intact)
}

// List implements raft.SnapshotStore.
func (s *Store) List() ([]*raft.SnapshotMeta, error) { return s.Intact(), nil }

// Newest returns the last entry whose effect is in the newest intact snapshot, or zero.
func (s *Store) Newest() logstore.EntryID {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.intact) == 0 {
		return logstore.EntryID{}
	}
	return logstore.EntryID{Term: s.intact[0].Term, Index: s.intact[0].Index}
}

// Damaged returns the number of snapshots that are known to be damaged.
func (s *Store) Damaged() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.damaged)
}

// Reader is an open snapshot. It tells raft's FSM which snapshot it is given.
type Reader struct {
	io.Reader
	io.Closer
	Meta *raft.SnapshotMeta
}

// Open implements raft.SnapshotStore. It first verifies the whole snapshot, and hides it if
// it is damaged. The result is a [*Reader].
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	r, err := s.openVerified(id)
	if err != nil {
		s.markDamaged(id, err)
		return nil, nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	return r.Meta, r, nil
}

// Verify reads a whole snapshot, and hides it if it is damaged.
func (s *Store) Verify(id string) error {
	_, r, err := s.Open(id)
	if err != nil {
		return err
	}
	return r.Close()
}

// markDamaged hides a snapshot that cannot be opened, unless newer ones have replaced it.
func (s *Store) markDamaged(id string, cause error) {
	if _, err := s.fs.List(s.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return // nothing can be read at the moment, for example for lack of file descriptors
	}
	s.mu.Lock()
	i := slices.IndexFunc(s.intact, func(m raft.SnapshotMeta) bool { return m.ID == id })
	if i >= Kept { // the replica does not need it, and a crash may have brought it back in part
		s.intact, s.stuck = slices.Delete(s.intact, i, i+1), append(s.stuck, id)
	} else if i >= 0 {
		s.intact, s.damaged = slices.Delete(s.intact, i, i+1), append(s.damaged, id)
	}
	s.mu.Unlock()
	if i >= 0 && i < Kept {
		s.reportDamage(id, cause)
	}
}

func (s *Store) reportDamage(id string, cause error) {
	s.log.Error("a snapshot is damaged; using the previous one", "snapshot", id, "err", cause)
}

// RemoveDamaged reads every listed snapshot, removes the damaged ones, and returns their number.
// Nobody else may use the store meanwhile.
func (s *Store) RemoveDamaged() (int, error) {
	for i := 0; i < min(len(s.intact), Kept); { // older ones were removed, and may have come back in part
		before := s.Damaged()
		if err := s.Verify(s.intact[i].ID); err == nil {
			i++
		} else if s.Damaged() == before {
			return 0, err
		}
	}
	damaged := s.damaged
	s.damaged = nil
	return len(damaged), s.remove(damaged)
}

// RemoveOlder removes all snapshots but the newest, unless that one turns out to be damaged.
func (s *Store) RemoveOlder() error {
	all := s.Intact()
	if len(all) < 2 {
		return nil
	}
	if err := s.Verify(all[0].ID); err != nil {
		return err
	}
	var old []string
	s.mu.Lock()
	for len(s.intact) > 1 && s.intact[0].ID == all[0].ID {
		last := len(s.intact) - 1
		old, s.intact = append(old, s.intact[last].ID), s.intact[:last]
	}
	s.mu.Unlock()
	return s.remove(old)
}

// publish lists a snapshot that has become durable. It removes the snapshots that are too
// old now and not retained, and the damaged ones that are not newer.
func (s *Store) publish(m raft.SnapshotMeta, retained []uint64) error {
	s.mu.Lock()
	old := s.stuck
	s.stuck = nil
	s.add(m)
	for i := len(s.intact) - 1; i >= Kept; i-- {
		if !slices.Contains(retained, s.intact[i].Index) {
			old = append(old, s.intact[i].ID)
			s.intact = slices.Delete(s.intact, i, i+1)
		}
	}
	s.damaged = slices.DeleteFunc(s.damaged, func(name string) bool {
		if last, _ := lastOf(name); last.Index > m.Index {
			return false
		}
		old = append(old, name)
		return true
	})
	s.mu.Unlock()
	return s.remove(old)
}

func (s *Store) remove(names []string) error {
	for i, name := range names {
		if err := s.fs.RemoveAll(filepath.Join(s.dir, name)); err != nil {
			s.mu.Lock()
			s.stuck = append(s.stuck, names[i:]...)
			s.mu.Unlock()
			return fmt.Errorf("remove snapshot %s: %w", name, err)
		}
	}
	return nil
}
