package fsmtest

import (
	"context"
	"io"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

// lastCommand is a machine with a quota. Its state is the last command, which is also the next result.
type lastCommand struct {
	fsm.Base
	fault, state string
	size         int64
}

func (m *lastCommand) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Size: func() int64 { return m.size }}, nil
}

func (m *lastCommand) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		before, size, after := m.state, m.size, int64(len(e.Data))
		switch m.fault {
		case "quota-ignored":
			e.Quota = 0
		case "quota-refuses-all":
			size = 0
		case "quota-writes-first":
			m.state = string(e.Data)
		}
		if err := e.CheckQuota(size, after); err != nil {
			results[i] = fsm.Result{Err: err.Error()}
			continue
		}
		m.state, m.size, results[i] = string(e.Data), after, fsm.Result{Value: []byte(before)}
	}
	return nil
}

type textSnapshot struct{ *strings.Reader }

func (textSnapshot) Release() {}

func (m *lastCommand) Snapshot(context.Context) (fsm.Snapshot, error) {
	return textSnapshot{strings.NewReader(m.state)}, nil
}

func (m *lastCommand) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	if m.state = string(b); m.fault != "size-not-restored" {
		m.size = int64(len(b))
	}
	return err
}
