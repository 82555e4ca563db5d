package fsm

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"encoding/json"
	"slices"
)

// A Job is something that a machine wants done outside, such as a mail to send.
type Job[T any] struct {
	// ID is a UUID that is the same in every attempt. No other job of the group has it, even after
	// a backup is restored. Let the outside world detect repeats by it.
	ID string `json:"id"`
	// Attempts is how often the job has been handed to a worker.
	Attempts int `json:"attempts"`
	// Value goes to the worker as JSON.
	Value T `json:"value"`
}

// An Outbox has the jobs that a machine wants done outside. Workers take them, do them, and report the
// outcome. A job is done at least once, with a stable id, and its outcome is recorded once. It is done
// again if a worker dies before it has reported.
//
// Keep it in the machine's state: [SnapshotJSON] and [SnapshotGob] include it. Connect it with
// [Outbox.Serve]. The zero value is empty. It is not safe for concurrent use, and a copy must not be changed.
type Outbox[T any] struct {
	state outboxState[T]
	now   int64 // of the command or tick that is being executed
}

type outboxState[T any] struct {
	Added uint64 `json:"added"`
	// Open has the jobs that no worker holds, by their IDs, each with the time from which it may be taken.
	Open Timers[Job[T]] `json:"open"`
	// Held is sorted by ID.
	Held  []heldJob[T] `json:"held,omitempty"`
	Takes Calls        `json:"takes"`
}

type heldJob[T any] struct {
	Job  Job[T] `json:"job"`
	Take Call   `json:"take"`
}

// Add adds a job and returns its ID. Workers get jobs in the order in which they were added, except for
// retries. The outbox has no limit of its own: refuse commands when [Outbox.Len] is too high.
func (o *Outbox[T]) Add(value T) string {
	// A restored backup turns the count back, but not the time. No command has an Index with this bit.
	const ofJob = 1 << 61
	o.state.Added++
	id := Entry{Index: ofJob | o.state.Added, Time: o.now}.ID()
	o.state.Open.Set(id, o.now, Job[T]{ID: id, Value: value})
	return id
}

// Cancel removes a job without an outcome, and reports whether it was there. A worker that holds the
// job is not told, and may still do it.
func (o *Outbox[T]) Cancel(id string) bool {
	i, held := o.findHeld(id)
	if held {
		o.release(i)
	}
	return held || o.state.Open.Cancel(id)
}

// Len is the number of jobs without an outcome, including those that workers hold.
func (o *Outbox[T]) Len() int { return o.state.Open.Len() + len(o.state.Held) }

func (o *Outbox[T]) findHeld(id string) (int, bool) {
	return slices.BinarySearchFunc(o.state.Held, id, func(h heldJob[T], id string) int { return cmp.Compare(h.Job.ID, id) })
}

func (o *Outbox[T]) hold(job Job[T], take Call) {
	i, _ := o.findHeld(job.ID)
	o.state.Held = slices.Insert(o.state.Held, i, heldJob[T]{job, take})
}

func (o *Outbox[T]) release(i int) Job[T] {
	job := o.state.Held[i].Job
	o.state.Held = slices.Delete(o.state.Held, i, i+1)
	return job
}

// MarshalJSON writes the jobs, and the workers that wait for one.
func (o Outbox[T]) MarshalJSON() ([]byte, error) { return json.Marshal(o.state) }

// UnmarshalJSON replaces the outbox.
func (o *Outbox[T]) UnmarshalJSON(b []byte) error {
	*o = Outbox[T]{}
	return json.Unmarshal(b, &o.state)
}

// GobEncode is like MarshalJSON.
func (o Outbox[T]) GobEncode() ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(o.state)
	return b.Bytes(), err
}

// GobDecode replaces the outbox.
func (o *Outbox[T]) GobDecode(b []byte) error {
	*o = Outbox[T]{state: outboxState[T]{Held: []heldJob[T]{}}} // not the zero value: see Calls.GobDecode
	return gob.NewDecoder(bytes.NewReader(b)).Decode(&o.state)
}
