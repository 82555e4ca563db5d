// Package heirloom is a durable machine whose versions take over each other's file (fsm.TakeOver), for tests of the
// host. It behaves as a machine on SQLite does, but on any storage.FS, so that power cuts can be simulated. It
// reports what a host must never let happen to that file.
package heirloom

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// State is the answer to every query. A command is a number, in eight bytes with the lowest first. It counts if it
// follows Last, and is answered with Last in the same form.
type State struct {
	Last uint64
	// Sum is a hash of the commands, of the versions that have executed them, and of the migrations.
	Sum uint64
	// Migrations is half the version. So a change from an odd version to the next has one, and from an even one none.
	Migrations int
	// Foreign is set in the answer of a version that has read what a later one has written.
	Foreign bool `json:",omitempty"`
}

// Config describes one version.
type Config struct {
	Version int
	// Locks is shared by the machines of a node.
	Locks *Locks
	// Violate gets what the host has done wrong.
	Violate func(what string)
	// Before, if set, is called with the name of a call before that does anything, and may fail it. The names are
	// "open", "restore", "query", "invariant", "close", and those in Steps.
	Before func(ctx context.Context, call string) error
	// Copies leaves out fsm.TakeOver, as a released library does. CommitsEarly and SkipsBatches are faults to plant.
	Copies, CommitsEarly, SkipsBatches bool
}

// Steps names the steps of a takeover.
var Steps = map[fsm.TakeOverStep]string{
	fsm.OfferFiles: "offer", fsm.KeepFiles: "keep", fsm.SurveyFiles: "survey",
	fsm.PrepareTakeOver: "prepare", fsm.CommitTakeOver: "commit", fsm.MoveIn: "move in",
}

// Locks knows which machine has a transaction open in a directory. The zero value is ready.
type Locks struct{ holders sync.Map }

// The file is a row of records, each in a sector of its own. The last one that is whole counts.
const (
	fileName    = "state"
	recordBytes = 512
)

type record struct {
	State
	Version int
	Host    []byte
}

// Machine implements fsm.Machine.
type Machine struct {
	fsm.Base
	c  Config
	fs storage.FS

	mu      sync.Mutex
	dir     string
	file    storage.File
	now     record
	offered bool
	// These are for a takeover. The directory "locked" is the old version's.
	locked   string
	migrated bool
}

// New returns a machine that has yet to get its directory.
func New(c Config) *Machine { return &Machine{c: c} }

// UseDir is the method by which a replica gives a machine a directory on any file system.
func (m *Machine) UseDir(fs storage.FS, dir string) { m.fs, m.dir = fs, dir }

func (m *Machine) before(ctx context.Context, call string) error {
	if m.c.Before == nil {
		return nil
	}
	return m.c.Before(ctx, call)
}

func (m *Machine) violate(format string, args ...any) {
	m.c.Violate(fmt.Sprintf("version %d in %s ", m.c.Version, m.dir) + fmt.Sprintf(format, args...))
}

// Open implements fsm.Machine.
func (m *Machine) Open(ctx context.Context) (o fsm.Opened, err error) {
	if err := m.before(ctx, "open"); err != nil {
		return o, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := errors.Join(m.load(m.dir, os.O_CREATE), m.fs.SyncDir(m.dir)); err != nil {
		return o, err
	}
	if m.now.Host == nil {
		m.now.Migrations = m.c.Version / 2
		if err := m.write(nil, true); err != nil {
			return o, err
		}
	} else if m.now.Version > m.c.Version || m.now.Migrations != m.c.Version/2 {
		m.violate("was opened on %+v", m.now)
	}
	o = fsm.Opened{
		Name: "heirloom", Version: fmt.Sprint(m.c.Version), Host: m.now.Host,
		Capabilities: fsm.Capabilities{Durable: true, SQL: true, QueriesIgnoreTime: true},
		Invariant:    func(ctx context.Context, _ fsm.Step) error { return m.before(ctx, "invariant") },
	}
	if !m.c.Copies {
		o.TakeOver = m.takeOver
	}
	return o, nil
}

// load makes the file in a directory the machine's.
func (m *Machine) load(dir string, flag int) error {
	f, err := m.fs.OpenFile(filepath.Join(dir, fileName), os.O_RDWR|flag)
	if err != nil {
		return err
	}
	if m.file != nil {
		_ = m.file.Close() // all that counts was synced
	}
	m.file = f
	m.now, err = m.read()
	return err
}

func (m *Machine) read() (r record, err error) {
	if m.file == nil {
		return r, errors.New("the machine has no file")
	}
	size, err := m.file.Size()
	b := make([]byte, recordBytes)
	for at := (size/recordBytes - 1) * recordBytes; at >= 0 && err == nil; at -= recordBytes {
		if _, err = m.file.ReadAt(b, at); err == nil && binary.LittleEndian.Uint32(b) == crc32.ChecksumIEEE(b[4:]) {
			return r, json.Unmarshal(bytes.TrimRight(b[4:], "\x00"), &r)
		}
	}
	return r, err
}

func (m *Machine) write(host []byte, sync bool) error {
	if m.file == nil {
		return errors.New("the machine has no file")
	}
	m.now.Version, m.now.Host = m.c.Version, bytes.Clone(host)
	text, _ := json.Marshal(m.now) // it has only numbers and bytes
	b := make([]byte, recordBytes)
	copy(b[4:], text)
	binary.LittleEndian.PutUint32(b, crc32.ChecksumIEEE(b[4:]))
	size, err := m.file.Size()
	if err == nil {
		_, err = m.file.WriteAt(b, size/recordBytes*recordBytes)
	}
	if err == nil && sync {
		err = m.file.Sync()
	}
	return err
}

// checkOwn is called before the machine changes its file.
func (m *Machine) checkOwn() {
	if _, held := m.c.Locks.holders.Load(m.dir); held {
		m.violate("goes on while the next version has a transaction open")
	}
	if r, err := m.read(); err == nil && r.Version > m.c.Version {
		m.violate("goes on after version %d has written", r.Version)
	}
}

func (s *State) mix(n uint64) { s.Sum = (s.Sum ^ n) * 1099511628211 }

func (m *Machine) migrate() (migrated bool) {
	for ; m.now.Migrations < m.c.Version/2; m.now.Migrations++ {
		m.now.mix(1 << 40)
		migrated = true
	}
	return migrated
}

// Apply implements fsm.Machine. It does not sync.
func (m *Machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.checkOwn()
	for i, e := range b.Entries {
		if len(e.Data) == 8 && binary.LittleEndian.Uint64(e.Data) == m.now.Last+1 {
			m.now.Last++
			m.now.mix(uint64(m.c.Version))
		}
		results[i] = fsm.Result{Value: binary.LittleEndian.AppendUint64(nil, m.now.Last)}
	}
	return m.write(b.Host, false)
}

// Query implements fsm.Machine. It reads the file.
func (m *Machine) Query(ctx context.Context, _ fsm.Query) ([]byte, error) {
	if err := m.before(ctx, "query"); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r, err := m.read()
	if err != nil {
		return nil, err
	}
	r.Foreign = r.Version > m.c.Version
	return json.Marshal(r.State)
}

type snapshot struct{ *bytes.Reader }

func (snapshot) Release() {}

// Snapshot implements fsm.Machine. It reads the file.
func (m *Machine) Snapshot(context.Context) (fsm.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, err := m.read()
	if r.Version > m.c.Version {
		m.violate("captures what version %d has written", r.Version)
	}
	text, _ := json.Marshal(r.State) // it has only numbers
	return snapshot{bytes.NewReader(text)}, err
}

// Restore implements fsm.Machine.
func (m *Machine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	text, err := io.ReadAll(r)
	if err := errors.Join(err, m.before(ctx, "restore")); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := json.Unmarshal(text, &m.now.State); err != nil {
		return err
	}
	m.migrate()
	return m.write(info.Host, true)
}

func (m *Machine) takeOver(ctx context.Context, r fsm.TakeOverRequest) (migrated bool, err error) {
	if err := m.before(ctx, Steps[r.Step]); err != nil {
		return false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.file == nil {
		return false, errors.New("the machine is closed")
	}
	switch r.Step {
	case fsm.OfferFiles, fsm.KeepFiles:
		if m.checkOwn(); m.offered == (r.Step == fsm.OfferFiles) {
			m.violate("gets the step %q out of turn", Steps[r.Step])
		}
		m.offered = !m.offered
	case fsm.SurveyFiles:
		err = m.load(r.Dir, 0)
	case fsm.PrepareTakeOver:
		return m.prepare(r.Dir)
	case fsm.CommitTakeOver:
		err = m.write(r.Host, m.migrated)
	case fsm.MoveIn:
		m.c.Locks.holders.CompareAndDelete(m.locked, m)
		m.dir, err = r.Dir, m.load(r.Dir, 0)
	}
	return false, err
}

func (m *Machine) prepare(dir string) (migrated bool, err error) {
	m.locked = dir
	m.c.Locks.holders.Store(dir, m)
	if !m.c.SkipsBatches {
		m.now, err = m.read()
	}
	if m.migrated = m.migrate(); m.c.CommitsEarly && err == nil {
		err = m.write(m.now.Host, false)
	}
	return m.migrated, err
}

// Close implements fsm.Machine.
func (m *Machine) Close() error {
	err := m.before(context.Background(), "close")
	m.mu.Lock()
	defer m.mu.Unlock()
	m.c.Locks.holders.CompareAndDelete(m.locked, m)
	if m.file != nil {
		err = errors.Join(err, m.file.Close())
	}
	m.file = nil
	return err
}
