package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// OutboxHandlers are the machine's part in the work on an [Outbox]. Each may be nil. Done and Failed may
// change the state and add outputs, as Typed.Handle may.
type OutboxHandlers[T any] struct {
	// Done records the outcome of a job, which has just left the outbox. It is called once for a job.
	// The entry is the worker's report. The machine may keep the result.
	Done func(e Entry, job Job[T], result []byte)

	// Failed is told that an attempt has failed, or that its worker has ended. The job will be tried
	// again after a pause, which doubles from 100 ms to 5 minutes. To give up, call [Outbox.Cancel].
	Failed func(job Job[T], reason string)

	// Allow reports whether a caller may take jobs, usually by its Name. If it is nil, everybody who
	// may send commands to the group can read jobs and report their outcomes.
	Allow func(Caller) bool
}

// Serve returns the value for Typed.Outbox. The machine needs Capabilities.Callers and Capabilities.Ticks.
// The outbox must stay at its address, so let Restore assign to the state instead of replacing a pointer to it.
func (o *Outbox[T]) Serve(h OutboxHandlers[T]) Dispatcher { return &dispatcher[T]{o, h} }

// A Dispatcher serves the workers of an [Outbox]. [Typed] calls its methods. Any other machine calls
// them itself, in this order, for each command and each tick.
type Dispatcher interface {
	// Begin sets the time, before anything can add a job.
	Begin(time int64)
	// Execute executes a command for which [IsOutboxCommand] is true.
	Execute(Entry) Result
	// Notice takes each of Batch.Notices.
	Notice(Notice)
	// End hands jobs to the workers that wait, and returns the answers for Result.Out.
	End() []Output
	// Due is the time for Result.Due, unless the machine has an earlier one; 0 for never.
	Due() int64

	sealed() // so that methods can be added
}

// IsOutboxCommand reports whether a command is a worker's: a JSON object whose first key is "$outbox".
// It reads no further than that key.
func IsOutboxCommand(data []byte) bool {
	const space = " \t\r\n"
	data, isObject := bytes.CutPrefix(bytes.TrimLeft(data, space), []byte("{"))
	return isObject && bytes.HasPrefix(bytes.TrimLeft(data, space), []byte(`"$outbox"`))
}

// outboxCommand is what a worker sends, and outboxJob the answer to its take. docs/outbox.md describes both.
type outboxCommand struct {
	Kind   string `json:"$outbox"`
	ID     string `json:"id"`
	Text   string `json:"result"`
	Binary []byte `json:"result_base64"`
	Reason string `json:"reason"`
}

type outboxJob struct {
	Kind    string `json:"$outbox"`
	ID      string `json:"id"`
	Attempt int    `json:"attempt"`
	Job     any    `json:"job"`
}

const retryPauseMin, retryPauseMax = 100 * time.Millisecond, 5 * time.Minute

type dispatcher[T any] struct {
	*Outbox[T]
	OutboxHandlers[T]
}

func (*dispatcher[T]) sealed() {}

func (d *dispatcher[T]) Begin(time int64) { d.now = time }

func (d *dispatcher[T]) Execute(e Entry) Result {
	c, err := StrictJSON[outboxCommand](e.Data)
	var job []byte
	switch {
	case err != nil:
	case e.Caller.ID == 0:
		err = errors.New("a worker needs a session and feature level 4, and the machine needs Capabilities.Callers")
	case c.Kind == "take":
		job, err = d.take(e)
	case c.Kind == "done" || c.Kind == "failed":
		err = d.report(e, c)
	default:
		err = fmt.Errorf(`"$outbox" is %.40q: expected "take", "done" or "failed"`, c.Kind)
	}
	if err != nil {
		return refused(err)
	}
	return Result{Value: job}
}

func (d *dispatcher[T]) take(e Entry) ([]byte, error) {
	if d.Allow != nil && !d.Allow(e.Caller) {
		return nil, fmt.Errorf("the machine does not allow %q to take jobs: use a worker's token or certificate", e.Caller.Name)
	}
	if job, answer := d.next(); answer != nil {
		d.hold(job, Call{e.Index, e.Caller.ID})
		return answer, nil
	}
	return nil, d.state.Takes.Wait(e)
}

// next removes the first job that may be taken. The answer is nil if there is none.
func (d *dispatcher[T]) next() (job Job[T], answer []byte) {
	for open := range d.state.Open.Fire(d.now) {
		job = open.Value
		job.Attempts++
		if answer, err := json.Marshal(outboxJob{"job", job.ID, job.Attempts, job.Value}); err == nil {
			return job, answer
		}
		d.retry(job, "the job cannot be written as JSON")
	}
	return job, nil
}

func (d *dispatcher[T]) report(e Entry, c outboxCommand) error {
	i, held := d.findHeld(c.ID)
	if !held || d.state.Held[i].Take.Caller != e.Caller.ID {
		return fmt.Errorf("this session does not hold job %.40q, so nothing was recorded: take the next one", c.ID)
	}
	if job := d.release(i); c.Kind == "failed" {
		d.retry(job, c.Reason)
	} else if d.Done != nil {
		d.Done(e, job, append([]byte(c.Text), c.Binary...))
	}
	return nil
}

func (d *dispatcher[T]) retry(job Job[T], reason string) {
	pause := min(retryPauseMin<<min(job.Attempts-1, 20), retryPauseMax)
	d.state.Open.Set(job.ID, d.now+int64(pause), job)
	if d.Failed != nil {
		d.Failed(job, reason)
	}
}

// Notice counts a worker's end as a failure, because the job may be what kills its workers.
func (d *dispatcher[T]) Notice(n Notice) {
	d.state.Takes.Drop(n)
	var ended []string
	for _, h := range d.state.Held {
		if n.EndsCall(h.Take) {
			ended = append(ended, h.Job.ID)
		}
	}
	for _, id := range ended {
		if i, held := d.findHeld(id); held { // Failed may have cancelled it
			d.retry(d.release(i), "the worker has ended")
		}
	}
}

func (d *dispatcher[T]) End() (out []Output) {
	for d.state.Takes.Len() > 0 {
		job, answer := d.next()
		if answer == nil {
			break
		}
		take, _ := d.state.Takes.Next()
		d.hold(job, take)
		out = append(out, Answer(take.Index, answer, ""))
	}
	return out
}

// Due is 0 while no worker waits, so a group rests although it has jobs.
func (d *dispatcher[T]) Due() int64 {
	if d.state.Takes.Len() == 0 {
		return 0
	}
	return d.state.Open.Due()
}
