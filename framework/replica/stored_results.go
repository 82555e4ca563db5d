package replica

import (
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/keys"
	"github.com/diarchy/diarchy/framework/replica/internal/resultlog"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
)

// resultsDir is the directory of the resultlog.Log, within the home.
const resultsDir = "results"

var errResultsMissing = errors.New("the state machine has stored a command with an idempotency key, and a crash has lost its result")

// storedResults has the results of the commands with keys that a durable machine has stored since the snapshot. If one
// is missing, the next machine executes the log again. The zero value is for a Playback, which never restarts.
type storedResults struct {
	log *resultlog.Log
	// mustReplay: the next machine must not use its own data.
	mustReplay bool
	// failedReplays counts the tries in a row that could not load the snapshot, or found data outside the machine's directory.
	failedReplays int
	isFailing     bool
	buffer        []byte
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

// begin is called for each machine that has loaded its state. Without data of its own, it makes all results anew.
func (s *storedResults) begin(hasData bool) error {
	if hasData {
		s.noteFailedReplay()
	}
	s.mustReplay = false
	if hasData || s.log == nil {
		return nil
	}
	return s.log.Clear()
}

// flushResults writes what was added. Results can be longer than their commands, so they bring the next snapshot
// nearer. A failure costs no more than a slower restart.
func (a *applier) flushResults() {
	s := &a.stored
	if s.log == nil {
		return
	}
	n, err := s.log.Flush()
	if err != nil && !s.isFailing {
		a.log.Warn("a restart may have to load the snapshot", "err", err)
	}
	s.isFailing = err != nil || s.isFailing && n == 0
	a.schedule.AddBytes(n)
	s.log.Prune(a.newestSnapshot.Load().At)
}
