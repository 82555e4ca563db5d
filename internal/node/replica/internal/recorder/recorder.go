// Package recorder keeps what a replica otherwise forgets at once, for somebody who looks at it: the answers of
// the newest commands, and what the plugin prints. It records only for a while after each call of [Recorder.Look].
//
// It does not keep commands or events, which packages tail and events have. recorder.go has the answers, and
// output.go the plugin's output.
package recorder

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

const (
	// Commands is how many answers are kept.
	Commands = 32
	// Linger is how long the recording goes on after a look.
	Linger = time.Minute
)

// Recorder is safe for concurrent use, and its zero value records nothing.
type Recorder struct {
	on atomic.Bool

	mu      sync.Mutex
	off     *time.Timer
	answers *[Commands]service.SeenCommand // by their numbers; nil unless "on"
	output  output
	// The field "speaker" is the present machine, and "blamed" the one whose crash has halted the replica.
	speaker, blamed *Speaker
	exception       string
	exceptionAt     time.Time
}

// Look starts the recording, or prolongs it.
func (r *Recorder) Look() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.off == nil {
		r.off = time.AfterFunc(Linger, r.stop)
	}
	if r.off.Reset(Linger); !r.on.Swap(true) {
		r.answers = new([Commands]service.SeenCommand)
	}
}

func (r *Recorder) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.on.Store(false)
	r.answers, r.output = nil, output{}
}

// Forget drops what was recorded so far, and the reports of crashes.
func (r *Recorder) Forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.answers != nil {
		r.answers = new([Commands]service.SeenCommand)
	}
	r.output, r.blamed = output{}, nil
	r.exception, r.exceptionAt = "", time.Time{}
}

// IsOn reports whether somebody looks.
func (r *Recorder) IsOn() bool { return r.on.Load() }

// Note records a command's result. It reuses its memory, so that looking costs a busy group no garbage.
func (r *Recorder) Note(number uint64, by fsm.Caller, result *fsm.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.answers != nil {
		c := &r.answers[number%Commands]
		c.Number, c.Caller, c.CallerName = number, by.ID, by.Name
		SetAnswer(c, result.Value, result.Err)
	}
}

// SetAnswer sets the outcome and the answer of a command, from the fields of its fsm.Result.
func SetAnswer(c *service.SeenCommand, value []byte, err string) {
	switch data := c.Answer.Data[:0]; err {
	case "":
		c.Outcome, c.Answer = service.OutcomeAnswered, service.Excerpt{Data: append(data, service.ExcerptOf(value).Data...), Size: len(value)}
	case fsm.Later:
		c.Outcome, c.Answer = service.OutcomeWaiting, service.Excerpt{Data: data}
	default:
		c.Outcome, c.Answer = service.OutcomeRefused, service.Excerpt{Data: append(data, err[:min(len(err), service.ExcerptBytes)]...), Size: len(err)}
	}
}

// Fill adds what was recorded of a command.
func (r *Recorder) Fill(c *service.SeenCommand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.answers == nil {
		return
	}
	if noted := &r.answers[c.Number%Commands]; noted.Number == c.Number {
		c.Caller, c.CallerName, c.Outcome = noted.Caller, noted.CallerName, noted.Outcome
		c.Answer = service.Excerpt{Data: bytes.Clone(noted.Answer.Data), Size: noted.Answer.Size}
	}
}
