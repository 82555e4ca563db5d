// Package jobs is a replicated queue. A job stays in it until a worker reports it done, or until it is
// dropped as a dead letter. queue.go is the machine, and commands.go has what clients send and get.
// invariant.go says what must always hold.
package jobs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// Queue is the state machine.
type Queue struct {
	fsm.Base
	fsm.Typed[Command, Job]
	mu sync.RWMutex
	s  state
}

// state is what a snapshot contains.
type state struct {
	Jobs   map[uint64]*Job
	Ready  []uint64            `json:",omitempty"` // oldest first
	Dead   []uint64            `json:",omitempty"`
	Taken  map[uint64]fsm.Call // the take that got each job
	Takes  fsm.Calls           // the takes that wait for a job
	Timers fsm.Timers[uint64]  // the timeout of each taken job, and the end of each pause
	Bytes  int64
}

// New returns an empty queue.
func New() *Queue {
	q := &Queue{s: state{Jobs: map[uint64]*Job{}, Taken: map[uint64]fsm.Call{}}}
	q.Locker, q.Decode, q.Handle = &q.mu, fsm.StrictJSON[Command], q.handle
	q.Timers = q.s.Timers.OnFire(q.fire)
	q.Notice = q.notice
	return q
}

// Open describes the machine.
func (q *Queue) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name: "queue", Version: "1",
		Capabilities: fsm.Capabilities{Ticks: true, Callers: true, Events: true, QueriesIgnoreTime: true},
		Size:         func() int64 { return q.s.Bytes },
		Commands:     fsm.Draw(exampleCommand), Queries: fsm.Draw(exampleQuery),
		Next: fsm.Draw(q.next), Invariant: q.invariant,
	}, nil
}

func (q *Queue) handle(e fsm.Entry, c Command) (Job, error) {
	defer q.dispatch()
	switch {
	case c.Put != nil:
		return q.put(e, *c.Put)
	case c.Take != nil && len(q.s.Ready) > 0:
		return q.give(fsm.Call{Index: e.Index, Caller: e.Caller.ID}), nil
	case c.Take != nil:
		return Job{}, q.s.Takes.Wait(e)
	case c.Done != nil || c.Fail != nil:
		return q.report(*cmp.Or(c.Done, c.Fail), c.Done != nil)
	case c.Drop != 0:
		return q.drop(c.Drop)
	}
	return Job{}, errors.New("expected one of put, take, done, fail and drop")
}

// FreesRoom lets workers drain the queue while its group is low on memory or disk. Each job has a limited
// number of attempts, so these commands cannot add much.
func (*Queue) FreesRoom(_ context.Context, command []byte) bool {
	c, err := fsm.StrictJSON[Command](command)
	return err == nil && c.Put == nil && (c.Take != nil || c.Done != nil || c.Fail != nil || c.Drop != 0)
}

func (q *Queue) put(e fsm.Entry, p Put) (Job, error) {
	p.TimeoutMillis, p.Tries = cmp.Or(p.TimeoutMillis, 30_000), cmp.Or(p.Tries, 3)
	j := &Job{ID: e.Index, Put: p}
	if err := e.CheckQuota(q.s.Bytes, q.s.Bytes+j.size()); err != nil {
		return Job{}, err
	}
	q.s.Jobs[j.ID] = j
	q.s.Bytes += j.size()
	return q.move(j, Ready), nil
}

// give hands the oldest ready job to a worker, and starts the timeout.
func (q *Queue) give(take fsm.Call) Job {
	j := q.s.Jobs[q.s.Ready[0]]
	q.s.Ready = q.s.Ready[1:]
	j.Attempt++
	q.s.Taken[j.ID] = take
	q.s.Timers.Set(j.key(), q.Now()+int64(j.TimeoutMillis)*int64(time.Millisecond), j.ID)
	return q.move(j, Taken)
}

// dispatch answers waiting takes. It follows everything that can make a job ready.
func (q *Queue) dispatch() {
	for len(q.s.Ready) > 0 && q.s.Takes.Len() > 0 {
		take, _ := q.s.Takes.Next()
		q.Answer(take.Index, q.give(take))
	}
}

func (q *Queue) report(r Report, done bool) (Job, error) {
	j := q.s.Jobs[r.ID]
	if j == nil || j.State != Taken || j.Attempt != r.Attempt {
		return Job{}, fmt.Errorf("attempt %d at job %d is not running: it may have timed out", r.Attempt, r.ID)
	}
	if done {
		return q.move(j, Done), nil
	}
	return q.retry(j, Paused, fmt.Sprintf("%.100s", r.Reason)), nil
}

// retry ends a failed attempt. The job goes to the given state, unless that was its last try.
func (q *Queue) retry(j *Job, next, reason string) Job {
	if j.Reason = reason; j.Attempt == j.Tries {
		next = Dead
	}
	return q.move(j, next)
}

func (q *Queue) drop(id uint64) (Job, error) {
	i := slices.Index(q.s.Dead, id)
	if i < 0 {
		return Job{}, fmt.Errorf("job %d is no dead letter", id)
	}
	q.s.Dead = slices.Delete(q.s.Dead, i, i+1)
	return q.move(q.s.Jobs[id], Dropped), nil
}

// move changes a job's state, and tells those who follow the new one.
func (q *Queue) move(j *Job, to string) Job {
	if j.State == Taken {
		delete(q.s.Taken, j.ID)
		q.s.Timers.Cancel(j.key())
	}
	switch j.State = to; to {
	case Ready:
		q.s.Ready = append(q.s.Ready, j.ID)
	case Paused: // for 1 s, 2 s, 4 s, and at most 256 s
		q.s.Timers.Set(j.key(), q.Now()+int64(time.Second)<<min(j.Attempt-1, 8), j.ID)
	case Dead:
		q.s.Dead = append(q.s.Dead, j.ID)
	case Done, Dropped:
		delete(q.s.Jobs, j.ID)
		q.s.Bytes -= j.size()
	}
	q.Emit(to, j)
	return *j
}

// fire ends a pause, or an attempt that takes too long.
func (q *Queue) fire(t fsm.Timer[uint64]) {
	if j := q.s.Jobs[t.Value]; j.State == Paused {
		q.move(j, Ready)
	} else {
		q.retry(j, Ready, "timed out")
	}
	q.dispatch()
}

// notice forgets the takes for which nobody waits. If a worker has gone, it releases its jobs without waiting
// for their timeouts. A worker that has given a take up too late has got the job, and keeps it.
func (q *Queue) notice(n fsm.Notice) {
	q.s.Takes.Drop(n)
	for _, id := range slices.Sorted(maps.Keys(q.s.Taken)) {
		if n.EndsCaller(q.s.Taken[id].Caller) {
			q.retry(q.s.Jobs[id], Ready, "the worker has ended")
		}
	}
	q.dispatch()
}

func (j *Job) key() string { return strconv.FormatUint(j.ID, 10) }
func (j *Job) size() int64 { return int64(len(j.Body)) + 512 }

// Query returns the Job with an ID, or the Status if the query is empty.
func (q *Queue) Query(_ context.Context, query fsm.Query) ([]byte, error) {
	q.mu.RLock()
	defer q.mu.RUnlock()
	if s := &q.s; len(query.Data) == 0 {
		return json.Marshal(Status{len(s.Jobs), len(s.Ready), len(s.Taken), len(s.Dead), s.Takes.Len(), s.Dead[:min(len(s.Dead), 100)]})
	}
	id, _ := strconv.ParseUint(string(query.Data), 10, 64)
	if j := q.s.Jobs[id]; j != nil {
		return json.Marshal(j)
	}
	return nil, fmt.Errorf("the queue has no job %.20q", query.Data)
}

// Snapshot captures the state.
func (q *Queue) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(q.s) }

// Restore replaces the state.
func (q *Queue) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	s, err := fsm.RestoreJSON[state](r)
	if err == nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.s = s
	}
	return err
}
