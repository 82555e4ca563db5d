package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/fsm"
)

func (m *machine) Snapshot(context.Context) (fsm.Snapshot, error) {
	s, err := m.fsm.Snapshot()
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, errors.New("raftfsm: Snapshot returned no snapshot and no error")
	}
	return &snapshot{fsm: s}, nil
}

type snapshot struct {
	fsm     raft.FSMSnapshot
	release sync.Once
}

// Release calls the FSM's Release only once, as FSMs expect.
func (s *snapshot) Release() { s.release.Do(s.fsm.Release) }

// WriteTo lets the FSM write its snapshot directly into w.
func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	to := &sink{w: w}
	err := s.fsm.Persist(to)
	// The snapshot is also incomplete if the FSM ignored a write error, or cancelled and
	// returned nil.
	if err == nil {
		err = to.err
	}
	if err == nil && to.cancelled {
		err = errors.New("raftfsm: the FSM cancelled its snapshot")
	}
	return to.n, err
}

// sink is a raft.SnapshotSink that writes to an io.Writer. Close writes nothing. As with raft's
// own sink, the FSM need not call Close.
type sink struct {
	w         io.Writer
	n         int64
	err       error // the first error of w
	closed    bool
	cancelled bool
}

var (
	_ raft.SnapshotSink = (*sink)(nil)

	errSinkClosed = errors.New("raftfsm: the snapshot is closed")
)

func (s *sink) Write(p []byte) (int, error) {
	if s.closed {
		return 0, errSinkClosed
	}
	n, err := s.w.Write(p)
	s.n += int64(n)
	if s.err == nil {
		s.err = err
	}
	return n, err
}

func (s *sink) Close() error {
	s.closed = true
	return nil
}

// ID returns a constant, since an FSM has only one snapshot at a time.
func (s *sink) ID() string { return "diarchy" }

// Cancel does nothing after Close, since FSMs often defer Cancel.
func (s *sink) Cancel() error {
	if !s.closed {
		s.closed, s.cancelled = true, true
	}
	return nil
}

func (m *machine) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if info.Name != "" && m.o.Name != "" && info.Name != m.o.Name {
		return fmt.Errorf("raftfsm: the snapshot is from machine %q, but this is %q", info.Name, m.o.Name)
	}
	m.claim.Restore()
	from := &source{r: r}
	if err := m.fsm.Restore(from); err != nil {
		return err
	}
	// raft allows an FSM to stop reading early. Read the rest, since the host's reader may
	// report damage only at the end.
	if _, err := io.Copy(io.Discard, r); err != nil && from.err == nil {
		from.err = err
	}
	return from.err
}

// source is the io.ReadCloser from which an FSM restores. It remembers a read error, since the
// FSM may ignore the error.
type source struct {
	r   io.Reader
	err error
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	// Compare directly, as io.Reader's users do: a wrapped io.EOF is a real error.
	if err != nil && err != io.EOF && s.err == nil {
		s.err = err
	}
	return n, err
}

// Close does nothing: the host's reader stays open.
func (s *source) Close() error { return nil }
