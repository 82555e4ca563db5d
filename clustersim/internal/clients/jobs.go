package clients

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// The checks of the queue, and their counters.
const (
	checkJobs      = "no job is lost"
	checkAnswer    = "a later answer is true"
	checkOneWorker = "a job has one worker"
	checkNoGhost   = "a take that is given up gets no job"

	countAnswered = "a waiting worker gets a job"
	countRetried  = "a job is tried again"
	countGivenUp  = "a worker gives up in time"
	countTooLate  = "a worker gives up, and gets its job"
)

func (u *user) tellQueue(ctx context.Context, propose proposer, c jobs.Command) (job jobs.Job, at client.Token, err error) {
	command, _ := json.Marshal(c)
	call := u.judge.begin(u.life, u, string(command))
	res, err := propose(ctx, command)
	if err != nil {
		u.failedAsCaller(call, err)
		return job, res.Token, err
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

// A crew is the producer and the workers of one group.
type crew struct {
	putting *notify.Signal // is raised just before a job is put
	given   sync.Map       // has a key for each attempt that a worker has got
}

type attempt struct {
	history ledger.ID
	jobs.Report
}

func (u *user) produce(c *crew) {
	for u.pause() {
		ctx, cancel := u.deadline()
		put := jobs.Put{Body: fmt.Sprint("job ", u.judge.serials.Add(1)), TimeoutMillis: uint32(plan.Between(u.r, 500, 3000)), Tries: 255}
		c.putting.Raise()
		_, _, _ = u.tellQueue(ctx, u.group.Propose, jobs.Command{Put: &put})
		cancel()
		world.Sleep(u.busy, plan.Spread(u.r, time.Millisecond, 3*time.Second))
	}
}

// A shift is a worker in one session.
type shift struct {
	*user
	crew    *crew
	session *client.Session
	givenUp []uint64 // the takes since its last job that it was told have ended without an answer
}

// work takes jobs until the end of the run, in one session after the other.
func (u *user) work(c *crew) {
	for world.Sleep(u.life, plan.Spread(u.r, 200*time.Millisecond, 2*time.Second)) {
		s, err := u.group.OpenSession(client.SessionOptions{Timeout: plan.Spread(u.r, time.Second, 10*time.Second)})
		if err != nil {
			return
		}
		for one := (&shift{user: u, crew: c, session: s}); one.workOnce(); {
		}
		ctx, cancel := context.WithTimeout(u.life, plan.Spread(u.r, time.Microsecond, time.Second)) // often the session must time out
		_ = s.Close(ctx)
		cancel()
	}
}

// patience returns the context of a take. While the run is busy, it often ends: at any moment, or about when the
// next job arrives, so that the give-up races the answer.
func (s *shift) patience() (context.Context, context.CancelFunc) {
	n := s.r.IntN(4)
	if s.busy.Err() == nil && n == 0 {
		return s.deadline()
	}
	ctx, cancel := context.WithCancel(s.life)
	if s.busy.Err() == nil && n < 3 {
		putting, delay := s.crew.putting.Wait(), plan.Spread(s.r, time.Microsecond, 20*time.Millisecond)
		go func() {
			select {
			case <-putting:
				world.Sleep(ctx, delay)
				cancel()
			case <-ctx.Done():
			}
		}()
	}
	return ctx, cancel
}

// workOnce reports whether the session goes on. While the run is busy, the worker is unreliable.
func (s *shift) workOnce() bool {
	ctx, cancel := s.patience()
	job, at, err := s.tellQueue(ctx, s.session.Propose, jobs.Command{Take: &struct{}{}})
	expired := ctx.Err() != nil
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == pb.CodeGivenUp {
		s.givenUp = append(s.givenUp, e.Index)
		s.w.Count(countGivenUp)
	}
	if cancel(); err != nil {
		return expired && s.life.Err() == nil && s.session.Err() == nil && world.Sleep(s.life, 100*time.Millisecond)
	}
	s.judgeJob(job, at)
	if expired {
		s.w.Count(countTooLate)
	}
	report := &jobs.Report{ID: job.ID, Attempt: job.Attempt}
	c := jobs.Command{Done: report}
	switch n := s.r.IntN(10); {
	case s.busy.Err() != nil:
	case n < 2:
		return n == 0 // it forgets the job, and perhaps ends
	case n == 2 && job.Attempt < 3:
		c = jobs.Command{Fail: report}
	}
	_, reported, err := s.tellQueue(s.life, s.session.Propose, c)
	if errors.Is(err, client.ErrRefused) {
		s.judgeRefusal(job, at, reported)
		return true
	}
	return err == nil
}

// judgeJob checks that nobody else has got the attempt. A session lives in one history, so the job also tells in
// which to look for answers to the takes that were given up. The ledger has only those that commands have given.
func (s *shift) judgeJob(job jobs.Job, at client.Token) {
	if _, twice := s.crew.given.LoadOrStore(attempt{at.History, jobs.Report{ID: job.ID, Attempt: job.Attempt}}, true); twice {
		s.w.Fail(checkOneWorker, "%s: a second take has got attempt %d at job %d, at %s", s.group.Name(), job.Attempt, job.ID, text(at))
	}
	if len(s.givenUp) > 0 && s.session.Err() == nil {
		for _, e := range s.w.Ledger.From(at.History, s.givenUp[0]) {
			for _, o := range e.Result().Out {
				if o.Call != 0 && slices.Contains(s.givenUp, o.Call) {
					s.w.Fail(checkNoGhost, "%s: %s was told that take %d was given up, but %s has answered it with %s", s.group.Name(), s.host, o.Call, e, o.Data)
				}
			}
		}
	}
	s.givenUp = nil
	if e := s.w.Ledger.At(at.History, job.ID); e != nil && len(e.Result().Out) > 2 { // ready, taken, and the answer
		s.w.Count(countAnswered)
	}
	if job.Attempt > 1 {
		s.w.Count(countRetried)
	}
}

// judgeRefusal checks that the queue has taken a job from a live worker only after its timeout. If a tick has
// given the job, the command before it stands for the tick, which makes the timeout look earlier than it is.
func (s *shift) judgeRefusal(job jobs.Job, given, refused client.Token) {
	began, ended := s.w.Ledger.At(given.History, given.Number), s.w.Ledger.At(refused.History, refused.Number)
	if s.session.Err() != nil || given.History != refused.History || began == nil || ended == nil || ended.Number != refused.Number {
		return
	}
	if had := time.Duration(ended.Time - began.Time); had < time.Duration(job.TimeoutMillis)*time.Millisecond {
		s.w.Fail(checkOneWorker, "%s: job %d was taken from its live worker on %s within %s, although its timeout is %d ms: %s says %q",
			s.group.Name(), job.ID, s.host, had, job.TimeoutMillis, ended, ended.Result().Err)
	}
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
