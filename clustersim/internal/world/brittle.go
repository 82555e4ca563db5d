package world

import (
	"context"
	"encoding/json"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// BrittleGroup is the group whose commands may throw, and BrittleMachine its machine. The ledger is told of neither.
const (
	BrittleGroup   = "brittle"
	BrittleMachine = "builtin:brittle"
)

// Brittle is a machine whose state is the list of its commands, which are numbers. It adds a negative one
// too, and then panics. Every query returns the list.
type Brittle struct {
	fsm.Base
	fsm.Typed[int, int]
	delay time.Duration

	mu      sync.Mutex
	numbers []int
}

// NewBrittle returns a machine that takes the given time for a command, and much longer for its start.
func NewBrittle(delay time.Duration) *Brittle {
	m := &Brittle{delay: delay}
	m.Handle = func(_ fsm.Entry, n int) (int, error) {
		m.Add(n)
		if time.Sleep(delay); n < 0 {
			panic("a negative number")
		}
		return n, nil
	}
	return m
}

// Add changes the state.
func (m *Brittle) Add(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.numbers = append(m.numbers, n)
}

// Open implements fsm.Machine.
func (m *Brittle) Open(ctx context.Context) (fsm.Opened, error) {
	Sleep(ctx, 100*m.delay)
	return fsm.Opened{Name: "brittle", Version: "1"}, nil
}

// Query implements fsm.Machine.
func (m *Brittle) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return json.Marshal(m.numbers)
}

// Snapshot implements fsm.Machine.
func (m *Brittle) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.numbers) }

// Restore implements fsm.Machine.
func (m *Brittle) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	numbers, err := fsm.RestoreJSON[[]int](r)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.numbers = numbers
	return err
}

// machine is the nodes' framework.NodeConfig.Machines.
func (w *World) machine(p *Process, group, name string) (fsm.Factory, error) {
	if version, ok := versionIn(name, heirloomName); ok {
		return w.heirlooms(p, version), nil
	}
	if version, ok := versionIn(name, ticketName); ok {
		return w.tickets(p, version), nil
	}
	if version, ok := versionIn(name, feedName); ok {
		return w.feeds(p, group, version), nil
	}
	if name == PatientMachine {
		return func(context.Context) (fsm.Machine, error) { return newPatient(p), nil }, nil
	}
	if name != BrittleMachine {
		return w.Machines(p, group, name)
	}
	return func(context.Context) (fsm.Machine, error) {
		m := NewBrittle(time.Millisecond)
		handle := m.Handle
		m.Handle = func(e fsm.Entry, n int) (int, error) {
			if p.Computer.BrittleLacksDisk.Load() {
				panic(syscall.ENOSPC)
			}
			return handle(e, n)
		}
		if w.SpoilBrittle != nil {
			w.SpoilBrittle(m)
		}
		return m, nil
	}, nil
}
