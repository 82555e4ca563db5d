package replica

import (
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/consumers"
	"github.com/diarchy/diarchy/framework/replica/internal/keys"
	"github.com/diarchy/diarchy/framework/replica/internal/resultlog"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
)

// The directories of the two resultlog.Logs, within the home.
const resultsDir, emittedDir = "results", "emitted"

var errResultsMissing = errors.New("the state machine has stored a command, and a crash has lost its result or its events")

// storedResults has what keys and consumers need of the entries that a durable machine has stored since the snapshot. If
// something is missing, the next machine executes the log again. The zero value is for a Playback, which never restarts.
type storedResults struct {
	// "log" has the results of commands with keys. While there are consumers, "emitted" has a record for every command
	// and tick, so that one without events differs from one whose events are lost.
	log, emitted *resultlog.Log
	// events has the consumers' events of the command or tick in hand.
	events []byte
	// mustReplay: the next machine must not use its own data.
	mustReplay bool
	// failedReplays counts the tries in a row that could not load the snapshot, or found data outside the machine's directory.
	failedReplays int
	isFailing     bool
	buffer        []byte
}

func (s *storedResults) open(h home) {
	s.log, s.emitted = resultlog.Open(h.fs, h.path(resultsDir)), resultlog.Open(h.fs, h.path(emittedDir))
}

func (s *storedResults) close() {
	s.log.Close()
	s.emitted.Close()
}

// addEvents is called at the end of a command or tick.
func (s *storedResults) addEvents(at engine.Position, groupTime int64) {
	s.failedReplays = 0
	if s.emitted != nil {
		s.emitted.Add(resultlog.Entry{Position: at, Time: groupTime}, s.events)
	}
	s.dropEvents()
}

// eventBufferBytes is how much memory is kept for the next step's events.
const eventBufferBytes = 64 << 10

func (s *storedResults) dropEvents() {
	s.events = s.events[:0]
	if cap(s.events) > eventBufferBytes {
		s.events = nil
	}
}

// recallEvents gives the consumers the events of a command or tick that the machine has stored. Unlike a result, an event
// cannot stay unknown.
func (s *storedResults) recallEvents(to *consumers.Table, at engine.Position, moment consumers.Moment) error {
	if s.emitted != nil {
		if records, found := s.emitted.Find(resultlog.Entry{Position: at, Time: moment.Time}); found && to.Replay(moment, records) {
			return nil
		}
	}
	s.mustReplay = true
	return errResultsMissing
}

func (s *storedResults) add(at engine.Position, r *keys.Record) {
	s.failedReplays = 0
	if s.log != nil {
		s.buffer = r.Result.Append(s.buffer[:0])
		s.log.Add(resultlog.Entry{Position: at, Time: r.Time}, s.buffer)
	}
}

// recall sets the results of the keys in a batch that the machine has stored.
//
// The machine's data is worth more than a result. So a missing one stays unknown if replays fail, or if this build would
// execute the commands of a former one. That is no option under a quota, where only the result tells whether the key is used.
func (s *storedResults) recall(b *batch, isOfFormerBuild bool) error {
	for i := range b.steps {
		step := &b.steps[i]
		if step.key == nil || step.verdict != sessions.Execute {
			continue
		}
		r := &step.key.record
		var d codec.Decoder
		if s.log != nil {
			d.Rest, _ = s.log.Find(resultlog.Entry{Position: b.positions[step.result], Time: r.Time})
		}
		r.Result = keys.ReadResult(&d)
		switch {
		case d.Ended():
		case (isOfFormerBuild || s.failedReplays >= replaysMax) && b.entries[step.result].Quota == 0:
			r.Result = keys.Result{Outcome: keys.Unknown}
		default:
			s.mustReplay = true
			return errResultsMissing
		}
	}
	return nil
}

const replaysMax = 3

func (s *storedResults) noteFailedReplay() {
	if s.mustReplay {
		s.mustReplay = false
		s.failedReplays++
	}
}

// putOffReplay counts the next replay as failed if its database fits nowhere, and then returns the reason. Each attempt
// would fill the disk for all of the node's groups. The first is always made, because the snapshot's state may be smaller.
func (a *applier) putOffReplay() error {
	_, err := oldFilesOf(a, a.machineStoredTo).place(a.ctx, a.launcher.Dirs.DatabaseBytes())
	if err == nil {
		return nil
	}
	a.stored.noteFailedReplay()
	return fmt.Errorf("after a crash, the replica must rebuild its database in %s: %w, or copy another replica's state with 'diarchy group rebuild'",
		a.home.outside(a.machineDir), err)
}

// begin is called for each machine that has loaded its state. Without data of its own, it makes all results anew.
func (s *storedResults) begin(hasData bool) error {
	if hasData {
		s.noteFailedReplay()
	}
	s.mustReplay, s.events = false, nil
	if hasData || s.log == nil {
		return nil
	}
	return errors.Join(s.log.Clear(), s.emitted.Clear())
}

// flushResults writes what was added to one of the logs. Results can be longer than their commands, so they bring the next snapshot
// nearer. A failure costs no more than a slower restart.
func (a *applier) flushResults(log *resultlog.Log) {
	s := &a.stored
	if log == nil {
		return
	}
	n, err := log.Flush()
	if err != nil && !s.isFailing {
		a.log.Warn("a restart may have to load the snapshot", "err", err)
	}
	s.isFailing = err != nil || s.isFailing && n == 0
	a.schedule.AddBytes(n)
}

func (s *storedResults) prune(snapshot engine.Position) {
	if s.log != nil {
		s.log.Prune(snapshot)
		s.emitted.Prune(snapshot)
	}
}
