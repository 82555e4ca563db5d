package clients

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/examples/queue/jobs"
)

// The checks of the queue, and their counters.
const (
	checkJobs   = "no job is lost"
	checkAnswer = "a later answer is true"

	countAnswered = "a waiting worker gets a job"
	countRetried  = "a job is tried again"
)

func (u *user) tellQueue(ctx context.Context, propose proposer, c jobs.Command) (job jobs.Job, at client.Token, err error) {
	command, _ := json.Marshal(c)
	call := u.judge.begin(u.life, u, string(command))
	res, err := propose(ctx, command)
	if err != nil {
		u.failedAsCaller(call, err)
		return job, at, err
	}
	u.judge.mu.Lock()
	defer u.judge.mu.Unlock()
	u.judge.ended(call, "%s, %s", text(res.Token), res.Value)
	if json.Unmarshal(res.Value, &job) != nil || !u.judge.wasPut(res.Token.History, job) {
		u.judge.fail(call, checkAnswer, "got %q, which nobody has put in that history", res.Value)
	}
	u.w.Ledger.Acknowledge(res.Token.History, res.Token.Number)
	return job, res.Token, nil
}

func (j *judge) wasPut(history ledger.ID, job jobs.Job) bool {
	var c jobs.Command
	e := j.l.At(history, job.ID)
	return e != nil && json.Unmarshal(e.Command, &c) == nil && c.Put != nil && c.Put.Body == job.Body
}

func (u *user) produce() {
	for u.pause() {
		ctx, cancel := u.deadline()
		put := jobs.Put{Body: fmt.Sprint("job ", u.judge.serials.Add(1)), TimeoutMillis: uint32(plan.Between(u.r, 500, 3000)), Tries: 255}
		_, _, _ = u.tellQueue(ctx, u.group.Propose, jobs.Command{Put: &put})
		cancel()
		world.Sleep(u.busy, plan.Spread(u.r, time.Millisecond, 3*time.Second))
	}
}

// work takes jobs until the end of the run, in one session after the other.
func (u *user) work() {
	for world.Sleep(u.life, plan.Spread(u.r, 200*time.Millisecond, 2*time.Second)) {
		s, err := u.group.OpenSession(client.SessionOptions{Timeout: plan.Spread(u.r, time.Second, 10*time.Second)})
		if err != nil {
			return
		}
		for u.workOnce(s) {
		}
		ctx, cancel := context.WithTimeout(u.life, plan.Spread(u.r, time.Microsecond, time.Second)) // often the session must time out
		_ = s.Close(ctx)
		cancel()
	}
}

// workOnce reports whether the session goes on. While the run is busy, the worker is unreliable.
func (u *user) workOnce(s *client.Session) bool {
	ctx, cancel := context.WithCancel(u.life)
	if u.busy.Err() == nil && u.r.IntN(2) == 0 {
		cancel()
		ctx, cancel = u.deadline()
	}
	job, at, err := u.tellQueue(ctx, s.Propose, jobs.Command{Take: &struct{}{}})
	expired := ctx.Err() != nil
	if cancel(); err != nil {
		return expired && u.life.Err() == nil && s.Err() == nil && world.Sleep(u.life, 100*time.Millisecond)
	}
	if e := u.w.Ledger.At(at.History, job.ID); e != nil && len(e.Result().Out) > 2 { // ready, taken, and the answer
		u.w.Count(countAnswered)
	}
	if job.Attempt > 1 {
		u.w.Count(countRetried)
	}
	report := &jobs.Report{ID: job.ID, Attempt: job.Attempt}
	c := jobs.Command{Done: report}
	switch n := u.r.IntN(10); {
	case u.busy.Err() != nil:
	case n < 2:
		return n == 0 // it forgets the job, and perhaps ends
	case n == 2 && job.Attempt < 3:
		c = jobs.Command{Fail: report}
	}
	_, _, err = u.tellQueue(u.life, s.Propose, c)
	return err == nil || errors.Is(err, client.ErrRefused)
}

// awaitJobs waits until each job of a history has been done, by the workers that have lived through the faults.
// It does not wait for a group whose time stands still, because a leader's clock was far ahead: no timer fires there,
// and a restore that sets the time back leaves those timers as far away.
func (c *Clients) awaitJobs(ctx context.Context, group string, history ledger.ID) {
	for {
		open, standsStill := map[uint64]bool{}, false
		for _, e := range c.w.Ledger.From(history, 0) {
			standsStill = standsStill || time.Until(time.Unix(0, e.Time)) > patience/3
			var command jobs.Command
			switch {
			case json.Unmarshal(e.Command, &command) != nil || e.Result().Err != "":
			case command.Put != nil:
				open[e.Number] = true
			case command.Done != nil && !open[command.Done.ID]:
				c.w.Fail(checkJobs, "%s: job %d is done again by %s", group, command.Done.ID, e)
				return
			case command.Done != nil:
				delete(open, command.Done.ID)
			}
		}
		if len(open) == 0 || standsStill {
			return
		}
		if !world.Sleep(ctx, time.Second) {
			c.w.Fail(checkJobs, "%s, %s after the cluster has come back: these jobs are not done: %v", group, patience, open)
			return
		}
	}
}
