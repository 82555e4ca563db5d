package enginetest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"sync"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/planted"
)

// ledger records the commands that one node has executed, by their numbers. A node keeps
// its ledger when its machine is restarted.
type ledger struct {
	mu              sync.Mutex
	seen            map[uint64][32]byte
	bad             []string
	applyGate       chan struct{} // if not nil, Apply blocks until this channel is closed
	restoreGate     chan struct{} // if not nil, Restore blocks until this channel is closed
	restoresWaiting int           // calls of Restore that have reached restoreGate
	crashNext       bool          // the next Apply fails as if the machine had crashed

	versions       map[uint64]string // the version that executed each command
	missingVersion string            // a version that this node does not have
	// secondMachine is the name of a machine of package planted, which runs together with
	// the key-value machine (see doubleMachine); "" means none.
	secondMachine string
}

func newLedger() *ledger { return &ledger{seen: map[uint64][32]byte{}, versions: map[uint64]string{}} }

// hangRestore makes Restore block until the method "release" is called.
func (l *ledger) hangRestore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.restoreGate, l.restoresWaiting = make(chan struct{}), 0
}

func (l *ledger) isRestoring() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.restoreGate != nil && l.restoresWaiting > 0
}

func (l *ledger) enterRestore(ctx context.Context) error {
	l.mu.Lock()
	held := l.restoreGate
	l.restoresWaiting++
	l.mu.Unlock()
	if held == nil {
		return nil
	}
	select {
	case <-held:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// hangApply makes Apply block until the method "release" is called.
func (l *ledger) hangApply() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.applyGate == nil {
		l.applyGate = make(chan struct{})
	}
}

func (l *ledger) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.applyGate != nil {
		close(l.applyGate)
		l.applyGate = nil
	}
	if l.restoreGate != nil {
		close(l.restoreGate)
		l.restoreGate = nil
	}
}

func (l *ledger) crashMachine() {
	l.mu.Lock()
	l.crashNext = true
	l.mu.Unlock()
}

// After a call of hangApply, awaitApply blocks until the method "release" is called. It
// returns true if the machine must fail, because of crashMachine or because ctx has
// ended.
func (l *ledger) awaitApply(ctx context.Context) bool {
	l.mu.Lock()
	gate, lose := l.applyGate, l.crashNext
	l.crashNext = false
	l.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return true
		}
	}
	return lose
}

func (l *ledger) record(es []fsm.Entry, version string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range es {
		h := sha256.Sum256(e.Data)
		if was, again := l.seen[e.Index]; again && was != h {
			l.bad = append(l.bad, fmt.Sprintf("command %d was executed with other bytes than before", e.Index))
		}
		if was, again := l.versions[e.Index]; again && was != version {
			l.bad = append(l.bad, fmt.Sprintf("command %d was executed by version %q, and again by %q", e.Index, was, version))
		}
		l.seen[e.Index], l.versions[e.Index] = h, version
	}
}

type machine struct {
	*kv.Machine
	ledger  *ledger
	version string
}

func (l *ledger) factory(context.Context) (fsm.Machine, error) {
	m := &machine{kv.New(), l, ""}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.secondMachine != "" {
		return &doubleMachine{machine: m, other: planted.New(l.secondMachine)}, nil
	}
	return m, nil
}

func (m *machine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if m.ledger.awaitApply(ctx) {
		return fmt.Errorf("crash requested by the test")
	}
	for _, e := range b.Entries {
		if bytes.Equal(e.Data, crashCommand) {
			return &fsm.Crash{Source: fsm.InCommand, Cause: fsm.ByException, Command: e.Index, Text: "this command crashes the machine"}
		}
	}
	if err := m.Machine.Apply(ctx, b, results); err != nil {
		return err
	}
	m.ledger.record(b.Entries, m.version)
	for i, e := range b.Entries {
		if bytes.Contains(e.Data, longAnswer) {
			results[i].Value = make([]byte, longAnswerBytes)
		}
	}
	return nil
}

func (m *machine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	// Read the beginning of the snapshot before blocking.
	half := make([]byte, 64)
	n, err := io.ReadFull(r, half)
	if err != nil && err != io.ErrUnexpectedEOF && err != io.EOF {
		return err
	}
	if err := m.ledger.enterRestore(ctx); err != nil {
		return err
	}
	return m.Machine.Restore(ctx, info, io.MultiReader(bytes.NewReader(half[:n]), r))
}

// crashCommand is a command that crashes every machine.
var crashCommand = []byte("deadly")

// A command that contains longAnswer gets an answer of longAnswerBytes.
var longAnswer = []byte("give a long answer")

const longAnswerBytes = 1000
