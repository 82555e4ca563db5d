package fsmtest

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// lock is a lock with a lease. It uses events, callers, later answers and timers, and may have a fault.
type lock struct {
	fsm.Base
	fsm.Typed[string, uint64]
	fault string
	note  func(fsm.Notice) uint64 // if set, what it returns for each notice is kept and emitted

	mu     sync.RWMutex
	state  lockState
	reused []byte // for the fault "event-reused"
}

type lockState struct {
	Holder  uint64
	Granted uint64 // the last call that was answered
	Noted   uint64
	Waiting fsm.Calls
	Lease   fsm.Timers[int]
}

const lease = 3 * time.Second

func newLock(fault string) *lock {
	m := &lock{fault: fault, reused: make([]byte, 1)}
	m.Handle, m.Notice, m.Locker = m.handle, m.notice, &m.mu
	m.Decode = func(b []byte) (string, error) { return string(b), nil }
	if fault == "tick-random" {
		m.Tick = func(int64) { m.Emit("tick", rand.Uint64()) }
	}
	m.Timers = m.state.Lease.OnFire(func(t fsm.Timer[int]) { m.passOn(t.At, "expired") })
	return m
}

func lockCommand(r *rand.Rand) []byte {
	return []byte([]string{"acquire", "release", "release"}[r.IntN(3)])
}

func (m *lock) Open(context.Context) (fsm.Opened, error) {
	has := fsm.Capabilities{Ticks: true, Events: m.fault != "no-events", Callers: m.fault != "no-callers"}
	return fsm.Opened{Capabilities: has, Commands: fsm.Draw(lockCommand)}, nil
}

func (m *lock) handle(e fsm.Entry, command string) (uint64, error) {
	switch {
	case command == "release" && e.Caller.ID == m.state.Holder && e.Caller.ID != 0:
		m.passOn(e.Time, "released")
		return 0, nil
	case command != "acquire":
		return 0, errors.New("refused")
	case m.fault == "later-for-nobody" && e.Caller.ID == 0:
		return 0, fsm.ErrLater
	case m.state.Holder != 0 || e.Caller.ID == 0:
		return 0, m.state.Waiting.Wait(e)
	}
	m.grant(e.Caller.ID, e.Time)
	return e.Index, nil
}

func (m *lock) notice(n fsm.Notice) {
	m.state.Waiting.Drop(n)
	if m.note != nil {
		m.state.Noted += m.note(n)
		m.Emit("noted", m.state.Noted)
	}
	if t, held := m.state.Lease.Get(""); held && m.fault == "ignores-kind" && n.Caller == m.state.Holder {
		m.passOn(t.At, "ended")
	}
	late := n.Kind == fsm.CallGivenUp && n.Call == m.state.Granted
	if t, held := m.state.Lease.Get(""); held && (n.EndsCaller(m.state.Holder) || late && m.fault == "takes-back") {
		m.passOn(t.At, "ended")
	}
	if late && m.fault == "takes-back-silently" {
		m.state.Holder = 0
	}
}

func (m *lock) grant(caller uint64, now int64) {
	m.state.Holder = caller
	m.state.Lease.Set("", now+int64(lease), 0)
}

func (m *lock) passOn(now int64, why string) {
	switch m.fault {
	case why + "-random":
		m.Emit(why, rand.Uint64())
	case "event-reused":
		m.reused[0]++
		m.Send(fsm.Event(why, m.reused))
	default:
		m.Emit(why, m.state.Holder)
	}
	m.state.Holder = 0
	m.state.Lease.Cancel("")
	call, ok := m.state.Waiting.Next()
	if !ok {
		return
	}
	m.grant(call.Caller, now)
	m.state.Granted = call.Index
	m.Answer(call.Index, call.Index)
	switch m.fault {
	case "answers-twice":
		m.Answer(call.Index, call.Index)
	case "answers-stranger":
		m.Answer(call.Index+1e6, 0)
	}
}

func (m *lock) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return strconv.AppendUint(nil, m.state.Holder, 10), nil
}

func (m *lock) Snapshot(context.Context) (fsm.Snapshot, error) {
	state := m.state
	if m.fault == "forgets-calls" {
		state.Waiting = fsm.Calls{}
	}
	return fsm.SnapshotJSON(state)
}

func (m *lock) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	state, err := fsm.RestoreJSON[lockState](r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = state
	return nil
}
