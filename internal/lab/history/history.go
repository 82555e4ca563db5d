// Package history records what clients ask of a key-value store and what it answers, and checks
// that the answers are linearizable. It is the only user of porcupine. It sends no requests: the
// callers do, and they decide whether a failed request may have happened.
//
// Read this file first. model.go says what a correct store does.
package history

import (
	"math"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// History has the operations of any number of concurrent clients. Its zero value is empty.
type History struct {
	// clock is a counter that orders the events. A real clock cannot order two events that are
	// close together.
	clock atomic.Int64

	mu  sync.Mutex
	ops []porcupine.Operation
}

// Call is an operation that has begun. It enters the history with one call of [Call.Answered] or
// [Call.Unanswered]. If the store says that the operation did not happen, call neither. Should
// that be untrue, other operations see a value that nothing explains, and the check fails.
type Call struct {
	h      *History
	client int
	input  Input
	began  int64
}

// Begin must be called before the request is sent for the first time. The client's number, from
// 0, is its row in drawings.
func (h *History) Begin(client int, in Input) Call {
	return Call{h: h, client: client, input: in, began: h.clock.Add(1)}
}

// Answered records the answer, after it has arrived.
func (c Call) Answered(out Output) { c.end(out, c.h.clock.Add(1)) }

// Unanswered records that the operation may take effect at any time after it began, or never.
// A read without an answer proves nothing, and is left out.
func (c Call) Unanswered() {
	if c.input.Kind != Get && c.input.Kind != Count {
		c.end(unanswered{}, math.MaxInt64)
	}
}

func (c Call) end(out any, at int64) {
	c.h.mu.Lock()
	defer c.h.mu.Unlock()
	c.h.ops = append(c.h.ops, porcupine.Operation{ClientId: c.client, Input: c.input, Call: c.began, Output: out, Return: at})
}

// operations returns the operations so far. The history only appends, so they never change.
func (h *History) operations() []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clip(h.ops)
}

// Len returns the number of recorded operations.
func (h *History) Len() int { return len(h.operations()) }

// Verdict is the result of a check.
type Verdict string

// The verdicts.
const (
	Linearizable    Verdict = "linearizable"
	NotLinearizable Verdict = "not linearizable"
	// Undecided means that the time ran out. The time of a check grows exponentially with the
	// number of concurrent operations on one key, and an unanswered operation is concurrent
	// with all later ones.
	Undecided Verdict = "undecided"
)

// Check looks for an order of the operations that explains all answers. Call it when no
// operation is running: a write that is not recorded yet cannot explain a read.
func (h *History) Check(within time.Duration) Verdict {
	switch porcupine.CheckOperationsTimeout(model, h.operations(), within) {
	case porcupine.Ok:
		return Linearizable
	case porcupine.Illegal:
		return NotLinearizable
	}
	return Undecided
}

// T is the part of a test that [History.Verify] uses. Package testing is not imported, because
// the program links this package.
type T interface {
	Helper()
	Errorf(format string, args ...any)
	ArtifactDir() string
}

// Verify fails a test unless Check finds the history linearizable in time. It then draws the
// history as a web page, which may take as long again.
func (h *History) Verify(t T, what string, within time.Duration) {
	t.Helper()
	verdict := h.Check(within)
	if verdict == Linearizable {
		return
	}
	if verdict == NotLinearizable {
		what = mark.Unsafe + what
	}
	ops := h.operations()
	_, info := porcupine.CheckOperationsVerbose(model, ops, within) // only this slower check returns the data for a drawing
	path := filepath.Join(t.ArtifactDir(), "history.html")
	t.Errorf("%s: the history of %d operations is %s; it is drawn in %s, which 'go test' keeps with -artifacts", what, len(ops), verdict, path)
	if err := porcupine.VisualizePath(model, info, path); err != nil {
		t.Errorf("draw the history: %v", err)
	}
}
