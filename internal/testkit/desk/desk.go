// Package desk is a small machine with events, callers and later answers, for the tests of the ways to
// reach such a machine.
package desk

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// A Command is one of these texts, as JSON:
//   - "wait" is answered later;
//   - "answer TEXT" and "refuse TEXT" end the oldest call, and "all" answers each with "done";
//   - "emit TOPIC TEXT" emits an event;
//   - "hold FILE" takes until that file is gone;
//   - "panic TEXT" panics;
//   - "who" returns the caller's name.
func Command(text string) []byte {
	b, _ := json.Marshal(text) // a string cannot fail
	return b
}

// State is the answer to every query.
type State struct {
	Waiting fsm.Calls
	// Ended counts the callers that have ended.
	Ended int
}

type machine struct {
	fsm.Base
	fsm.Typed[string, string]
	mu    sync.Mutex
	state State
}

// New is an fsm.Factory.
func New(context.Context) (fsm.Machine, error) {
	m := &machine{}
	m.Locker, m.Handle = &m.mu, m.handle
	m.Notice = func(n fsm.Notice) {
		if m.state.Waiting.Drop(n); n.Kind == fsm.CallerEnded {
			m.state.Ended++
		}
	}
	return m, nil
}

func (m *machine) handle(e fsm.Entry, command string) (string, error) {
	switch verb, text, _ := strings.Cut(command, " "); verb {
	case "wait":
		return "", m.state.Waiting.Wait(e)
	case "answer", "refuse":
		call, ok := m.state.Waiting.Next()
		switch {
		case !ok:
			return "", errors.New("nobody waits")
		case verb == "answer":
			m.Answer(call.Index, text)
		default:
			m.Refuse(call.Index, errors.New(text))
		}
	case "all":
		for call, ok := m.state.Waiting.Next(); ok; call, ok = m.state.Waiting.Next() {
			m.Answer(call.Index, "done")
		}
	case "emit":
		topic, text, _ := strings.Cut(text, " ")
		m.Emit(topic, text)
	case "hold":
		for _, err := os.Stat(text); err == nil; _, err = os.Stat(text) {
			time.Sleep(10 * time.Millisecond)
		}
	case "panic":
		panic(text)
	case "who":
		return e.Caller.Name, nil
	}
	return "", nil
}

func (m *machine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "desk", Version: "1", Capabilities: fsm.Capabilities{Events: true, Callers: true}}, nil
}

func (m *machine) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return json.Marshal(m.state)
}

func (m *machine) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.state) }

func (m *machine) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	state, err := fsm.RestoreJSON[State](r)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = state
	return err
}
