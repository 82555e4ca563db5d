// Package work is the loop of a worker that does the jobs of a machine's outbox, for package client and
// the public API. docs/outbox.md describes the commands that it sends.
package work

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// SessionTimeout is how long a worker that has died keeps its job.
const SessionTimeout = 10 * time.Second

const (
	// The pause before a new session doubles until a job arrives.
	pauseMin, pauseMax = 50 * time.Millisecond, 5 * time.Second
	// goodbyeWithin bounds the last report after the worker's context has ended, and the closing of a session.
	goodbyeWithin = 2 * time.Second
)

// A Session has SessionTimeout.
type Session struct {
	// Propose waits for an answer that comes later. It ends with the session.
	Propose func(ctx context.Context, command []byte) ([]byte, error)
	// Done is closed when the session may be lost.
	Done  <-chan struct{}
	Close func(ctx context.Context) error
}

// Kind is what an error means for a worker.
type Kind uint8

// The kinds of errors.
const (
	// Passing: a new session may work.
	Passing Kind = iota
	// Refused: the machine has refused the command.
	Refused
	// TooLarge: the command is over the group's limit.
	TooLarge
	// Final: only a person can help.
	Final
)

// A Worker does one job at a time.
type Worker struct {
	Open   func(ctx context.Context) (Session, error)
	KindOf func(error) Kind
	// Unsupported makes the error for a machine without an outbox.
	Unsupported func(message string) error
	Do          func(ctx context.Context, id string, job []byte) ([]byte, error)

	pause time.Duration
}

var errSessionLost = errors.New("the worker's session may be lost, so another worker may get the job")

// Run works until ctx ends, or until an error that no new session mends. It never returns nil.
func (w *Worker) Run(ctx context.Context) error {
	for {
		err := w.inSession(ctx)
		switch kind := w.KindOf(err); {
		case ctx.Err() != nil:
			return ctx.Err()
		case kind == Final:
			return err
		case kind == Refused && !isOversized(err):
			return fmt.Errorf("the machine gives this worker no jobs; it needs an fsm.Outbox that allows the worker: %w", err)
		}
		w.pause = min(max(2*w.pause, pauseMin), pauseMax)
		select {
		case <-time.After(w.pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// isOversized recognises what a replica answers, at once or later, in place of a job that is too large.
// The worker then holds a job that it does not know, and only the end of its session releases that.
func isOversized(refusal error) bool {
	return strings.Contains(refusal.Error(), "result too large (") || strings.Contains(refusal.Error(), "(limits.result_bytes)")
}

// inSession does jobs until the first error.
func (w *Worker) inSession(ctx context.Context) error {
	s, err := w.Open(ctx)
	if err != nil {
		return err
	}
	working, stop := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-s.Done:
			stop(errSessionLost)
		case <-working.Done():
		}
	}()
	defer func() {
		stop(nil)
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), goodbyeWithin)
		defer cancel()
		_ = s.Close(closing) // or it times out
	}()
	for {
		j, err := w.take(working, s)
		if err != nil {
			return err
		}
		w.pause = 0
		result, failure := w.do(working, j)
		if failure != nil && working.Err() != nil {
			return errSessionLost // closing the session releases the job
		}
		if err := w.report(ctx, s, j.ID, result, failure); err != nil {
			return err
		}
	}
}

// message is a command, or the answer to "take".
type message struct {
	Kind   string          `json:"$outbox"` // must be the first
	ID     string          `json:"id,omitempty"`
	Job    json.RawMessage `json:"job,omitempty"`
	Text   string          `json:"result,omitempty"`
	Binary []byte          `json:"result_base64,omitempty"`
	Reason string          `json:"reason,omitempty"`
}

func send(ctx context.Context, s Session, m message) ([]byte, error) {
	command, _ := json.Marshal(m) // never fails without a Job
	return s.Propose(ctx, command)
}

func (w *Worker) take(ctx context.Context, s Session) (j message, err error) {
	answer, err := send(ctx, s, message{Kind: "take"})
	if err != nil {
		return j, err
	}
	if json.Unmarshal(answer, &j) != nil || j.Kind != "job" {
		return j, w.Unsupported(fmt.Sprintf(`the machine has no fsm.Outbox: it has executed {"$outbox":"take"} as a command of its own, and answered %.60q`, answer))
	}
	return j, context.Cause(ctx)
}

func (w *Worker) do(ctx context.Context, j message) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return w.Do(ctx, j.ID, j.Job)
}

// report sends an outcome. It outlasts the worker's context, so that stopping a worker repeats no finished job.
func (w *Worker) report(worker context.Context, s Session, id string, result []byte, failure error) (err error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(worker))
	defer cancel()
	defer context.AfterFunc(worker, func() { time.AfterFunc(goodbyeWithin, cancel) })()
	if failure == nil {
		done := message{Kind: "done", ID: id, Binary: result}
		if utf8.Valid(result) {
			done.Text, done.Binary = string(result), nil
		}
		if _, err = send(ctx, s, done); err != nil && w.KindOf(err) == TooLarge {
			failure = fmt.Errorf("the result cannot be reported: %w", err)
		}
	}
	if failure != nil {
		_, err = send(ctx, s, message{Kind: "failed", ID: id, Reason: fmt.Sprintf("%.1000s", failure)})
	}
	if err != nil && w.KindOf(err) == Refused {
		return nil // the machine has cancelled the job
	}
	return err
}
