package world

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/fsm"
)

// PatientGroup is the group whose durable machine lets calls wait, and PatientMachine that machine. The ledger is told of neither.
const (
	PatientGroup   = "patient"
	PatientMachine = "builtin:patient"
)

// A PatientFile is the data of a computer's PatientMachine, which lies beside the simulated disk. It is safe for concurrent use.
type PatientFile struct {
	mu       sync.Mutex
	versions [][]byte // of a patientData; a power cut can lose the newer ones
	dies     bool
}

type patientData struct {
	Calls map[int]uint64 // the index of the command with each number
	Host  []byte
}

// Erase prepares the file for a new group.
func (f *PatientFile) Erase() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.versions, f.dies = nil, false
}

// LosePower takes the file back to any of its versions, since none is synced.
func (f *PatientFile) LosePower(r *rand.Rand) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.versions = f.versions[:r.IntN(len(f.versions)+1)]
}

// DieAfterCommit lets the machine store its next batch, and die before it returns the results.
func (f *PatientFile) DieAfterCommit() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dies = true
}

// patient is a durable machine whose commands are numbers. A positive one waits until its negative comes, and is
// its own answer. Every query returns those that wait. No caller ends while it runs.
type patient struct {
	fsm.Base
	fsm.Typed[int, int]
	process *Process
	file    *PatientFile // its mutex guards the data too
	data    patientData
}

func newPatient(p *Process) *patient {
	m := &patient{process: p, file: &p.Computer.Patient, data: patientData{Calls: map[int]uint64{}}}
	m.Handle = func(e fsm.Entry, n int) (int, error) {
		if n > 0 && e.Caller.ID == 0 { // below feature level 4
			return 0, fsm.ErrNoCaller
		} else if n > 0 {
			m.data.Calls[n] = e.Index
			return 0, fsm.ErrLater
		}
		if call, waits := m.data.Calls[-n]; waits {
			m.Answer(call, -n)
			delete(m.data.Calls, -n)
		}
		return 0, nil
	}
	return m
}

// Open implements fsm.Machine.
func (m *patient) Open(context.Context) (_ fsm.Opened, err error) {
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	if n := len(m.file.versions); n > 0 {
		err = json.Unmarshal(m.file.versions[n-1], &m.data)
	}
	o := fsm.Opened{
		Name: "patient", Version: "1", Host: m.data.Host, Waiting: slices.Sorted(maps.Values(m.data.Calls)),
		Capabilities: fsm.Capabilities{Durable: true, Callers: true, Waiting: true},
	}
	if spoil := m.process.Computer.w.SpoilWaiting; spoil != nil {
		o.Waiting = spoil(o.Waiting)
	}
	return o, err
}

// Apply implements fsm.Machine.
func (m *patient) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	if err := errors.Join(m.Typed.Apply(ctx, b, results), m.store(b.Host)); err != nil || !m.file.dies {
		return err
	}
	m.file.dies = false
	return errors.New("the machine dies after its commit")
}

func (m *patient) store(host []byte) error {
	m.data.Host = slices.Clone(host)
	b, err := json.Marshal(m.data)
	if m.process.Alive() {
		m.file.versions = append(m.file.versions, b)
	}
	return err
}

// Query implements fsm.Machine.
func (m *patient) Query(context.Context, fsm.Query) ([]byte, error) {
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	return json.Marshal(slices.Sorted(maps.Keys(m.data.Calls)))
}

// Snapshot implements fsm.Machine.
func (m *patient) Snapshot(context.Context) (fsm.Snapshot, error) {
	return fsm.SnapshotJSON(m.data.Calls)
}

// Restore implements fsm.Machine.
func (m *patient) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	calls, err := fsm.RestoreJSON[map[int]uint64](r)
	if err != nil {
		return err
	}
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	m.data.Calls = calls
	return m.store(info.Host)
}
