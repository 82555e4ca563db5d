package ledger

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/fsm"
)

// ErrSpoiled is what a machine says while it cannot write its state.
var ErrSpoiled = errors.New("the state has spoiled")

// A Spoiling makes the snapshots of one version of a group's machine fail, on all nodes.
type Spoiling struct {
	Group, Machine string
	// Kind is fsm.ErrUnsavable or fsm.ErrLost. With InWriting, the capture still succeeds. With HandsOver, an upgrade gets the state.
	Kind                 error
	InWriting, HandsOver bool

	tries map[string]int // by node
}

// Spoil begins a Spoiling. The result ends it, and returns the most failures that one node has had.
func (l *Ledger) Spoil(s Spoiling) (stop func() (tries int)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.tries, l.spoiled = map[string]int{}, &s
	return func() (most int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.spoiled = nil
		for _, n := range s.tries {
			most = max(most, n)
		}
		return most
	}
}

// spoil returns what becomes of a captured state. The caller holds the ledger's mutex.
func (m *Machine) spoil(ctx context.Context, captured fsm.Snapshot) (fsm.Snapshot, error) {
	s := m.l.spoiled
	if s == nil || s.Group != m.group || VersionOf(s.Machine) != m.version {
		m.at.captured = true
		return captured, nil
	}
	// A state that one replica has saved was not spoiled yet. The others hand it over when an upgrade replays the log.
	if _, handover := fsm.HandoverOf(ctx); handover && (s.HandsOver || m.at.captured) {
		return captured, nil
	}
	s.tries[m.node]++
	err := fmt.Errorf("%w: %w", s.Kind, ErrSpoiled)
	if s.InWriting {
		return spoiledSnapshot{captured, err}, nil
	}
	captured.Release()
	return nil, err
}

type spoiledSnapshot struct {
	fsm.Snapshot
	err error
}

func (s spoiledSnapshot) WriteTo(io.Writer) (int64, error) { return 0, s.err }
