package jobs

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

func (q *Queue) invariant(_ context.Context, last fsm.Step) error {
	return cmp.Or(q.checkJobs(), q.checkWorkers(last.Notices), checkReport(last))
}

// checkJobs: each job is in the one place that its state names, and within its tries.
func (q *Queue) checkJobs() error {
	s := &q.s
	places := map[uint64][]string{}
	for state, ids := range fsm.Sorted(map[string][]uint64{Ready: s.Ready, Dead: s.Dead, Taken: slices.Sorted(maps.Keys(s.Taken))}) {
		for _, id := range ids {
			if places[id] = append(places[id], state); s.Jobs[id] == nil {
				return fmt.Errorf("job %d is listed as %s, but is gone", id, state)
			}
		}
	}
	timers, bytes := 0, int64(0)
	for id, j := range fsm.Sorted(s.Jobs) {
		_, timed := s.Timers.Get(j.key())
		if bytes += j.size(); timed {
			timers++
		}
		if timed && j.State != Taken {
			places[id] = append(places[id], Paused)
		}
		switch {
		case !slices.Equal(places[id], []string{j.State}):
			return fmt.Errorf("job %d is %s, but is listed as %v", id, j.State, places[id])
		case j.State == Taken && !timed:
			return fmt.Errorf("job %d is taken without a timeout", id)
		case j.Attempt > j.Tries, j.State != Taken && (j.State == Dead) != (j.Attempt == j.Tries):
			return fmt.Errorf("job %d is %s after %d of %d tries", id, j.State, j.Attempt, j.Tries)
		}
	}
	if timers != s.Timers.Len() || bytes != s.Bytes {
		return fmt.Errorf("the jobs have %d timers and %d bytes, but the queue has %d and %d", timers, bytes, s.Timers.Len(), s.Bytes)
	}
	return nil
}

// checkWorkers: no worker waits while a job is ready, and one that has gone neither waits nor has a job.
func (q *Queue) checkWorkers(notices []fsm.Notice) error {
	if len(q.s.Ready) > 0 && q.s.Takes.Len() > 0 {
		return fmt.Errorf("a worker waits, although job %d is ready", q.s.Ready[0])
	}
	for _, n := range notices {
		for take := range q.s.Takes.All() {
			if n.EndsCaller(take.Caller) || n == (fsm.Notice{Kind: fsm.CallGivenUp, Caller: take.Caller, Call: take.Index}) {
				return fmt.Errorf("take %d has ended, but still waits", take.Index)
			}
		}
		for id, take := range fsm.Sorted(q.s.Taken) {
			if n.EndsCaller(take.Caller) {
				return fmt.Errorf("worker %d has ended, but still has job %d", take.Caller, id)
			}
		}
	}
	return nil
}

// checkReport: a report ends only its own attempt, never that of another worker.
func checkReport(last fsm.Step) error {
	var c Command
	var j Job
	if json.Unmarshal(last.Entry.Data, &c) != nil || json.Unmarshal(last.Result.Value, &j) != nil || c.Put != nil || c.Take != nil {
		return nil // no report, or a refused one
	}
	if r := cmp.Or(c.Done, c.Fail); r != nil && r.Attempt != j.Attempt {
		return fmt.Errorf("a report on attempt %d has ended attempt %d", r.Attempt, j.Attempt)
	}
	return nil
}

// next returns a command that takes one of the jobs a step further.
func (q *Queue) next(r *rand.Rand) []byte {
	ids := slices.Sorted(maps.Keys(q.s.Jobs))
	if len(ids) == 0 {
		return exampleCommand(r)
	}
	switch j := q.s.Jobs[ids[r.IntN(len(ids))]]; j.State {
	case Taken:
		return fmt.Appendf(nil, `{%q:{"id":%d,"attempt":%d}}`, []string{"done", "fail", "fail"}[r.IntN(3)], j.ID, j.Attempt)
	case Dead:
		return fmt.Appendf(nil, `{"drop":%d}`, j.ID)
	}
	return []byte(`{"take":{}}`)
}
