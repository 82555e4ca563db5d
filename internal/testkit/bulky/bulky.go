// Package bulky has a durable state machine that takes disk as SQLite does: it builds a restored database beside the
// present one. The database is an empty file of a given size, which costs no memory on a simulated disk.
package bulky

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// A Database is the large file in a state machine's directory.
type Database struct {
	FS    storage.FS
	Dir   string
	Bytes int64
}

const database, incoming = "state.db", "incoming"

// Open removes what a crash has left of a restore.
func (d Database) Open() error { return d.FS.RemoveAll(filepath.Join(d.Dir, incoming)) }

// Ensure creates the file unless it exists.
func (d Database) Ensure() error {
	_, err := d.FS.Stat(filepath.Join(d.Dir, database))
	if errors.Is(err, fs.ErrNotExist) {
		return d.Replace()
	}
	return err
}

// Replace builds a new file, and only then deletes the present one. A file that does not fit takes most of the disk, until Open.
func (d Database) Replace() error {
	name := filepath.Join(d.Dir, incoming)
	f, err := d.FS.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	if err := f.Preallocate(d.Bytes); err != nil {
		free, _, _ := d.FS.Free(d.Dir)
		return errors.Join(err, f.Preallocate(min(int64(free-free/8), d.Bytes)), f.Close())
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return errors.Join(d.FS.Rename(name, filepath.Join(d.Dir, database)), d.FS.SyncDir(d.Dir))
}

// growWAL takes all of the disk if so many bytes do not fit.
func (d Database) growWAL(bytes int64) error {
	if bytes == 0 {
		return nil
	}
	name := filepath.Join(d.Dir, database+"-wal")
	f, err := d.FS.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	defer f.Close()
	wal, err := d.FS.Stat(name)
	if err != nil {
		return err
	}
	if err := f.Preallocate(wal.Size() + bytes); err != nil {
		free, _, _ := d.FS.Free(d.Dir)
		return errors.Join(err, f.Preallocate(wal.Size()+int64(free)))
	}
	return nil
}

// Notes is what the state machines of one replica share with their test. Those of trials have their own.
type Notes struct {
	Count     atomic.Int64 // of the newest state machine
	Overflows atomic.Int64 // restores whose database could not be built
	Refuses   atomic.Int64 // a restore of this count fails, unless it is 0
	WALBytes  atomic.Int64 // each command adds so much to a WAL that is never reset
	Restores  atomic.Int64
}

// Machine counts its commands, and emits an event for each. Any query returns the count.
type Machine struct {
	fsm.Base
	Database
	Version string
	Notes   *Notes
	// IsSQL makes it report its size, and call itself a database.
	IsSQL bool

	count atomic.Int64
}

type record struct {
	Count int64
	Host  []byte
}

// UseDir is the method by which a replica gives a machine a directory on any file system.
func (m *Machine) UseDir(disk storage.FS, dir string) {
	m.FS, m.Dir = disk, dir
	if strings.HasPrefix(filepath.Base(dir), "trial-") {
		m.Notes = new(Notes)
	}
}

func (m *Machine) recordFile() string { return filepath.Join(m.Dir, "record.json") }

// Open implements fsm.Machine.
func (m *Machine) Open(context.Context) (fsm.Opened, error) {
	var r record
	if err := storage.ReadJSON(m.FS, m.recordFile(), &r); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fsm.Opened{}, err
	}
	m.count.Store(r.Count)
	m.Notes.Count.Store(r.Count)
	o := fsm.Opened{Name: "bulky", Version: m.Version, Host: r.Host, Capabilities: fsm.Capabilities{Durable: true, Events: true, SQL: m.IsSQL}}
	if m.IsSQL {
		o.Size = func() int64 { return m.Bytes }
	}
	return o, m.Database.Open()
}

func (m *Machine) store(count int64, host []byte) error {
	m.count.Store(count)
	m.Notes.Count.Store(count)
	return storage.WriteJSON(m.FS, m.recordFile(), record{count, host})
}

// Apply implements fsm.Machine.
func (m *Machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.Ensure(); err != nil {
		return err
	}
	if err := m.growWAL(m.Notes.WALBytes.Load() * int64(len(b.Entries))); err != nil {
		return err
	}
	count := m.count.Load()
	for i := range b.Entries {
		count++
		results[i] = fsm.Result{Out: []fsm.Output{fsm.Event(strconv.FormatInt(count, 10), nil)}}
	}
	return m.store(count, b.Host)
}

// Query implements fsm.Machine.
func (m *Machine) Query(context.Context, fsm.Query) ([]byte, error) {
	return strconv.AppendInt(nil, m.count.Load(), 10), nil
}

// Snapshot implements fsm.Machine.
func (m *Machine) Snapshot(context.Context) (fsm.Snapshot, error) {
	return fsm.SnapshotJSON(m.count.Load())
}

// Restore implements fsm.Machine.
func (m *Machine) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	count, err := fsm.RestoreJSON[int64](r)
	if err != nil {
		return err
	}
	if count != 0 && count == m.Notes.Refuses.Load() {
		return errors.New("told to refuse this state")
	}
	m.Notes.Restores.Add(1)
	if err := m.Replace(); err != nil {
		m.Notes.Overflows.Add(1)
		return err
	}
	return m.store(count, info.Host)
}
