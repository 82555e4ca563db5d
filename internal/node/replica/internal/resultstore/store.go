package resultstore

import (
	"errors"
	"log/slog"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/datadir"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultlog"
)

// The directories of the two logs, within the data directory.
const (
	ResultsDir = "results"
	EmittedDir = "emitted"
)

// ErrMissing means that the state machine must be closed, and the next one must replay the log.
var ErrMissing = errors.New("the state machine has stored a command, and a crash has lost its result or its events")

// A Store belongs to the applier's goroutine. The zero value stores nothing. It is for a playback, which never restarts.
type Store struct {
	// "results" has the results of commands with keys. While there are consumers, "emitted" has a record for every command
	// and tick, so that one without events differs from one whose events are lost.
	results, emitted *resultlog.Log
	// events has the consumers' events of the command or tick in progress.
	events []byte
	// mustReplay: the next state machine must not use its own data.
	mustReplay bool
	// failedReplays counts the tries in a row that could not load the snapshot, or found data outside the state machine's
	// directory.
	failedReplays int
	log           *slog.Logger
	isFailing     bool // the last write has failed
	buffer        []byte
}

// Open opens the logs in a replica's directory. The logger gets the warning that they cannot be written.
func Open(dir datadir.Dir, log *slog.Logger) Store {
	return Store{log: log, results: resultlog.Open(dir.FS, dir.Path(ResultsDir)), emitted: resultlog.Open(dir.FS, dir.Path(EmittedDir))}
}

// Close closes the logs.
func (s *Store) Close() {
	s.results.Close()
	s.emitted.Close()
}

// AddEvent gives an event of the current command or tick to the consumers, and keeps it for AddEvents.
func (s *Store) AddEvent(to *consumers.Table, moment consumers.Moment, event *fsm.Output) {
	s.events = to.Add(s.events, moment, event)
}

// AddEvents is called at the end of a command or tick.
func (s *Store) AddEvents(at engine.Position, groupTime int64) {
	s.failedReplays = 0
	if s.emitted != nil {
		s.emitted.Add(resultlog.Entry{Position: at, Time: groupTime}, s.events)
	}
	s.DropEvents()
}

// eventBufferBytes is how much memory is kept for the next step's events.
const eventBufferBytes = 64 << 10

// DropEvents forgets the events of the current command or tick.
func (s *Store) DropEvents() {
	s.events = s.events[:0]
	if cap(s.events) > eventBufferBytes {
		s.events = nil
	}
}

// RecallEvents gives the consumers the events of a command or tick that the state machine has stored. Unlike a result, an event
// cannot stay unknown.
func (s *Store) RecallEvents(to *consumers.Table, at engine.Position, moment consumers.Moment) error {
	if s.emitted != nil {
		if records, found := s.emitted.Find(resultlog.Entry{Position: at, Time: moment.Time}); found && to.Replay(moment, records) {
			return nil
		}
	}
	s.mustReplay = true
	return ErrMissing
}

// AddResult adds the result of a command with an idempotency key.
func (s *Store) AddResult(at engine.Position, r *keys.Record) {
	s.failedReplays = 0
	if s.results != nil {
		s.buffer = r.Result.Append(s.buffer[:0])
		s.results.Add(resultlog.Entry{Position: at, Time: r.Time}, s.buffer)
	}
}

// RecallResult sets the result of a key whose command the state machine has stored.
//
// The state machine's data is worth more than a result. So a missing one stays unknown if replays fail, or if this build
// would execute the commands of a former one. That is no option under a quota, where only the result tells whether the
// key is used.
func (s *Store) RecallResult(r *keys.Record, at engine.Position, isOfFormerBuild, hasQuota bool) error {
	var d codec.Decoder
	if s.results != nil {
		d.Rest, _ = s.results.Find(resultlog.Entry{Position: at, Time: r.Time})
	}
	r.Result = keys.ReadResult(&d)
	switch {
	case d.Ended():
	case (isOfFormerBuild || s.failedReplays >= replaysMax) && !hasQuota:
		r.Result = keys.Result{Outcome: keys.Unknown}
	default:
		s.mustReplay = true
		return ErrMissing
	}
	return nil
}

const replaysMax = 3

// MustReplay reports whether the next state machine must ignore its own data, and execute the log again.
func (s *Store) MustReplay() bool { return s.mustReplay }

// HasFailedReplay reports whether the last such replay has failed.
func (s *Store) HasFailedReplay() bool { return s.failedReplays > 0 }

// FlushResults writes the results that were added, and returns their size. A failure only costs a slower restart.
func (s *Store) FlushResults() (bytes int) { return s.flush(s.results) }

// FlushEvents is FlushResults for events.
func (s *Store) FlushEvents() (bytes int) { return s.flush(s.emitted) }

func (s *Store) flush(l *resultlog.Log) (bytes int) {
	if l == nil {
		return 0
	}
	n, err := l.Flush()
	if err != nil && !s.isFailing {
		s.log.Warn("a restart may have to load the snapshot", "err", err)
	}
	s.isFailing = err != nil || s.isFailing && n == 0
	return n
}

// NoteFailedReplay counts a replay that was needed as failed. The next state machine uses its own data again.
func (s *Store) NoteFailedReplay() {
	if s.mustReplay {
		s.mustReplay = false
		s.failedReplays++
	}
}

// Begin is called for each state machine that has loaded its state. Without data of its own, it computes all results again.
func (s *Store) Begin(hasData bool) error {
	if hasData {
		s.NoteFailedReplay()
	}
	s.mustReplay, s.events = false, nil
	if hasData || s.results == nil {
		return nil
	}
	return errors.Join(s.results.Clear(), s.emitted.Clear())
}

// Prune removes what a snapshot covers.
func (s *Store) Prune(snapshot engine.Position) {
	if s.results != nil {
		s.results.Prune(snapshot)
		s.emitted.Prune(snapshot)
	}
}

// BeginPurge is called at the entry of a purge, so that no file has records from both sides of it.
func (s *Store) BeginPurge() {
	if s.results != nil {
		s.Close()
	}
}

// Purge removes what came before that entry. A snapshot must cover its position.
func (s *Store) Purge(at engine.Position) error {
	return errors.Join(s.results.RemoveThrough(at), s.emitted.RemoveThrough(at))
}
