package planted

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/diarchy/diarchy/fsm"
)

// barrier lets callers wait for each other. Its commands are:
//
//	join NAME   makes the caller a member, until it ends
//	wait        is answered at the next 'open'
//	open        answers all who wait, and emits an event for each member
type barrier struct {
	fsm.Base
	fsm.Typed[string, int]
	fault string
	state barrierState
}

type barrierState struct {
	Members map[string]uint64 // the caller of each name
	Waiting fsm.Calls
}

func newBarrier(fault string) *barrier {
	m := &barrier{fault: fault, state: barrierState{Members: map[string]uint64{}}}
	m.Handle, m.Notice = m.handle, m.notice
	m.Decode = func(b []byte) (string, error) { return string(b), nil }
	return m
}

func barrierCommand(r *rand.Rand) []byte {
	switch r.IntN(6) {
	case 0:
		return []byte("open")
	case 1, 2:
		return []byte("wait")
	}
	return fmt.Appendf(nil, "join %s", randomKey(r))
}

// Open implements fsm.Machine.
func (m *barrier) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name: "barrier", Version: "1", Commands: fsm.Draw(barrierCommand),
		Capabilities: fsm.Capabilities{Events: m.fault != "barrier-silent", Callers: true},
	}, nil
}

func (m *barrier) handle(e fsm.Entry, command string) (int, error) {
	if name, ok := strings.CutPrefix(command, "join "); ok && e.Caller.ID != 0 && utf8.ValidString(name) {
		m.state.Members[name] = e.Caller.ID
		return len(m.state.Members), nil
	}
	switch command {
	case "wait":
		return 0, m.state.Waiting.Wait(e)
	case "open":
		for call, ok := m.state.Waiting.Next(); ok; call, ok = m.state.Waiting.Next() {
			m.Answer(call.Index, len(m.state.Members))
		}
		for _, name := range m.names("barrier-events") {
			m.Emit("opened", name)
		}
		return 0, nil
	}
	return 0, errors.New("no such command, or no caller")
}

func (m *barrier) notice(n fsm.Notice) {
	m.state.Waiting.Drop(n)
	for _, name := range m.names("barrier-notices") {
		if n.EndsCaller(m.state.Members[name]) {
			delete(m.state.Members, name)
			m.Emit("left", name)
		}
	}
}

// names returns the members' names, which are sorted unless the machine has the given fault.
func (m *barrier) names(fault string) []string {
	if m.fault == fault {
		return slices.Collect(maps.Keys(m.state.Members))
	}
	return slices.Sorted(maps.Keys(m.state.Members))
}

// Snapshot implements fsm.Machine.
func (m *barrier) Snapshot(context.Context) (fsm.Snapshot, error) {
	st := m.state
	if m.fault == "barrier-forgets" {
		st.Waiting = fsm.Calls{}
	}
	return fsm.SnapshotJSON(st)
}

// Restore implements fsm.Machine.
func (m *barrier) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	m.state, err = fsm.RestoreJSON[barrierState](r)
	return err
}
