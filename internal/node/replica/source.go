package replica

import (
	"context"
	"errors"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A logSource is all that an applier knows of the engine: where its first state and its entries come from, and where its
// snapshots go. It is the consensus, or the file of a Playback. Any goroutine may call its methods.
type logSource interface {
	// openSnapshot returns the newest snapshot. The error is engine.ErrNoSnapshot if the log begins with the group,
	// and errNoState if there is nothing to start from.
	openSnapshot() (engine.Position, io.ReadCloser, error)
	// entries returns committed entries as engine.Engine.Entries does. The applier asks only for what was announced to its queue.
	entries(from engine.Position, maxBytes int) (_ []engine.Entry, through engine.Position, _ error)
	// scan looks ahead. It passes committed entries from a position on to a function, until that returns false or there
	// are no more, and returns where a later scan goes on. It includes at least the entries of which codec.IsLookedAheadFor is true.
	scan(from engine.Position, visit func(*engine.Entry) bool) (next engine.Position, err error)
	// past returns an export whose state is not newer than the position "after", and whose log reaches "through".
	// The caller calls the function when it has played it.
	past(ctx context.Context, after, through engine.Position) (_ *Export, release func(), _ error)
	// canUndo reports whether a new machine could start from a state before a position.
	canUndo(at engine.Position) bool

	// storeSnapshot returns when the state at a position is durable.
	storeSnapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error
	// propose does not wait. An entry may be refused or lost.
	propose(batch []engine.Proposal)
	// status says what the replica is in its group now, and how far its log reaches.
	status() engine.Status
	// logBytes is engine.LogSizer.LogBytes.
	logBytes(after, through engine.Position) int64
	// volatile reports whether nothing of the log outlives the process.
	volatile() bool
}

// recordedLog is the logSource of a Playback. It belongs to no group: it has no role and no members, and takes nothing in.
// The Playback passes the entries to its applier itself, so none is ever announced.
type recordedLog struct {
	file *statefile.ExportReader
	of   *Export
}

func (l recordedLog) openSnapshot() (engine.Position, io.ReadCloser, error) {
	if l.file.Head.First == 0 {
		return 0, nil, engine.ErrNoSnapshot
	}
	return l.file.Head.First, io.NopCloser(l.file.Payload()), nil
}

func (recordedLog) entries(engine.Position, int) ([]engine.Entry, engine.Position, error) {
	return nil, 0, nil
}

func (l recordedLog) scan(from engine.Position, visit func(*engine.Entry) bool) (engine.Position, error) {
	for i := range l.of.ahead {
		if e := &l.of.ahead[i]; e.Position >= from && !visit(e) {
			return e.Position, nil
		}
	}
	return from, errNoOutcome // an applier would wait for ever
}

// errNoOutcome ends a Playback at an upgrade that the group had not decided yet.
var errNoOutcome = errors.New("the export ends before it")

func (l recordedLog) past(_ context.Context, after, through engine.Position) (*Export, func(), error) {
	if l.of.first > after {
		return nil, nil, errors.New("it has replayed the log from before the export's first state")
	}
	x := *l.of
	x.end = through
	return &x, func() {}, nil
}

// canUndo is false, because the file is read only once.
func (recordedLog) canUndo(engine.Position) bool { return false }

func (recordedLog) storeSnapshot(context.Context, engine.Position, io.WriterTo) error {
	return engine.ErrUnsupported.Because("a playback keeps no snapshots")
}

func (recordedLog) propose([]engine.Proposal) {}
func (recordedLog) status() engine.Status     { return engine.Status{} }
func (recordedLog) volatile() bool            { return true }

func (recordedLog) logBytes(_, _ engine.Position) int64 { return 0 }
