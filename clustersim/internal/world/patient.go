package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// PatientGroup is the group whose durable machine has waiting calls and late timers, and PatientMachine that machine.
// The ledger is told of neither.
const (
	PatientGroup   = "patient"
	PatientMachine = "builtin:patient"
)

// A PatientFile is the data of a computer's PatientMachine, which lies beside the simulated disk. It is safe for concurrent use.
type PatientFile struct {
	mu         sync.Mutex
	versions   []patientVersion // a power cut can lose the newer ones
	dies       bool
	diesInTick bool
}

// A patientVersion has a patientState as JSON, and the host's bytes.
type patientVersion struct{ state, host []byte }

type patientState struct {
	Calls  map[int]uint64  // the index of the command with each number
	Timers fsm.Timers[int] // all can be late
	Fired  []Fired
}

// Fired is a late timer that has fired, with the time and the count of its tick.
type Fired struct {
	Number, Count int
	Time          int64
}

// The command SetTimers sets PatientTimers late timers, unless that has happened. Their numbers count from 0, in the
// order in which they are due. The query FiredQuery returns a Fired for each that has fired.
const (
	SetTimers     = 0
	PatientTimers = 300
	FiredQuery    = "fired"
)

// Erase prepares the file for a new group.
func (f *PatientFile) Erase() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.versions, f.dies, f.diesInTick = nil, false, false
}

// LosePower takes the file back to any of its versions, since none is synced.
func (f *PatientFile) LosePower(r *rand.Rand) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.versions = f.versions[:r.IntN(len(f.versions)+1)]
}

// DieAfterCommit lets the machine store its next commands, and die before it returns the results. So it does
// once more, in the next tick that fires timers.
func (f *PatientFile) DieAfterCommit() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dies = true
}

// patient is a durable machine whose commands are numbers. A positive one waits until its negative comes, and is
// its own answer. An empty query returns those that wait. No caller ends while it runs.
type patient struct {
	fsm.Base
	fsm.Typed[int, int]
	process *Process
	file    *PatientFile // its mutex guards the data too
	data    patientState
	encoded []byte // the data as last stored
}

func newPatient(p *Process) *patient {
	m := &patient{process: p, file: &p.Computer.Patient}
	m.data.Calls = map[int]uint64{}
	m.Due = m.data.Timers.Due
	m.Handle = func(e fsm.Entry, n int) (int, error) {
		if n == SetTimers {
			m.setTimers(e.Time)
			return 0, nil
		}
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

// setTimers sets a third of them for each of three moments. The first is when the operator begins with restarts.
func (m *patient) setTimers(now int64) {
	if m.data.Timers.Len()+len(m.data.Fired) > 0 {
		return
	}
	for n := range PatientTimers {
		after := []time.Duration{100 * time.Millisecond, time.Second, 4 * time.Second}[3*n/PatientTimers]
		m.data.Timers.Set(fmt.Sprintf("%03d", n), now+int64(after), n)
	}
}

// fire is called before each command, and in a tick.
func (m *patient) fire(now int64, late fsm.Late) {
	if spoil := m.process.Computer.w.SpoilLate; spoil != nil {
		late = spoil(m.process.Computer, late)
	}
	if late.Wait && late.Fire == 0 {
		return
	}
	fired := 0
	for timer := range m.data.Timers.Fire(now) {
		m.data.Fired = append(m.data.Fired, Fired{timer.Value, late.Fire, now})
		if fired++; late.Wait && fired == late.Fire {
			break
		}
	}
}

// apply executes a batch step by step, so that its cut does not show in the times of the timers.
func (m *patient) apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if len(b.Entries) == 0 {
		m.fire(b.Time, b.Late)
		return m.Typed.Apply(ctx, b, results)
	}
	for i, e := range b.Entries {
		m.fire(e.Time, b.Late)
		if err := m.Typed.Apply(ctx, fsm.Batch{Entries: b.Entries[i : i+1], Time: e.Time}, results[i:i+1]); err != nil {
			return err
		}
	}
	return nil
}

// Open implements fsm.Machine.
func (m *patient) Open(context.Context) (_ fsm.Opened, err error) {
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	var last patientVersion
	if n := len(m.file.versions); n > 0 {
		last = m.file.versions[n-1]
		err = json.Unmarshal(last.state, &m.data)
	}
	o := fsm.Opened{
		Name: "patient", Version: "1", Host: slices.Clone(last.host), Waiting: slices.Sorted(maps.Values(m.data.Calls)),
		Capabilities: fsm.Capabilities{Durable: true, Callers: true, Waiting: true, Ticks: true, LateTimers: true},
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
	fired := len(m.data.Fired)
	err := m.apply(ctx, b, results)
	switch err = errors.Join(err, m.store(b.Host, len(b.Entries) > 0 || len(m.data.Fired) > fired)); {
	case err == nil && len(b.Entries) > 0 && m.file.dies:
		m.file.dies, m.file.diesInTick = false, true
	case err == nil && len(b.Entries) == 0 && len(m.data.Fired) > fired && m.file.diesInTick:
		m.file.diesInTick = false
	default:
		return err
	}
	return errors.New("the machine dies after its commit")
}

// store encodes the data only if it has changed: a machine whose late timers do not fire gets 200 ticks a second.
func (m *patient) store(host []byte, changed bool) (err error) {
	if changed || m.encoded == nil {
		m.encoded, err = json.Marshal(m.data)
	}
	if m.process.Alive() {
		m.file.versions = append(m.file.versions, patientVersion{m.encoded, slices.Clone(host)})
	}
	return err
}

// Query implements fsm.Machine.
func (m *patient) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	if string(q.Data) == FiredQuery {
		return json.Marshal(m.data.Fired)
	}
	return json.Marshal(slices.Sorted(maps.Keys(m.data.Calls)))
}

// Snapshot implements fsm.Machine.
func (m *patient) Snapshot(context.Context) (fsm.Snapshot, error) {
	return fsm.SnapshotJSON(m.data)
}

// Restore implements fsm.Machine.
func (m *patient) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	state, err := fsm.RestoreJSON[patientState](r)
	if err != nil {
		return err
	}
	m.file.mu.Lock()
	defer m.file.mu.Unlock()
	m.data = state
	return m.store(info.Host, true)
}
