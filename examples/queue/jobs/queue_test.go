package jobs_test

//test:norace an example; what it uses is tested in the framework

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

var factory = fsmtest.InProcess(func() fsm.Machine { return jobs.New() })

func TestContract(t *testing.T) { fsmtest.Run(t, factory, fsmtest.Options{}) }

const take = `{"take":{}}`

// expectEvents checks the events since the last check, each as "topic id.attempt".
func expectEvents(t *testing.T, r *fsmtest.Replica, want string) {
	t.Helper()
	var got []string
	for _, e := range r.Events() {
		var j jobs.Job
		if err := json.Unmarshal([]byte(e.Data), &j); err != nil {
			t.Fatal(err)
		}
		got = append(got, fmt.Sprintf("%s %d.%d", e.Topic, j.ID, j.Attempt))
	}
	if strings.Join(got, ", ") != want {
		t.Fatalf("the events are %q, want %q", got, want)
	}
}

func must(t *testing.T, r *fsmtest.Replica, commands ...string) {
	t.Helper()
	for _, c := range commands {
		if _, err := r.Propose(c); err != nil {
			t.Fatalf("%s: %v", c, err)
		}
	}
}

func TestWorkersWaitInTurn(t *testing.T) {
	r := fsmtest.Start(t, plugintest.New(t, jobs.New()))
	impatient, first, second := r.Caller("").Send(take), r.Caller("").Send(take), r.Caller("").Send(take)
	impatient.GiveUp()
	must(t, r, `{"put":{"body":"a"}}`)
	const want = `{"id":4,"body":"a","timeout_ms":30000,"tries":3,"state":"taken","attempt":1}`
	if got, err := first.Answer(); got != want || !second.Waiting() {
		t.Errorf("%s, %v", got, err)
	}
	must(t, r, `{"done":{"id":4,"attempt":1}}`)
	r.Advance(time.Hour)
	expectEvents(t, r, "ready 4.0, taken 4.1, done 4.1")
	if status, _ := r.Query(""); status != `{"jobs":0,"ready":0,"taken":0,"dead":0,"waiting":1}` {
		t.Error(status)
	}
}

func TestAttemptTimesOut(t *testing.T) {
	r := fsmtest.Start(t, jobs.New())
	must(t, r, `{"put":{"body":"a","timeout_ms":500}}`, take)
	r.Caller("").Send(take)
	r.Caller("").Send(take)
	r.Advance(499 * time.Millisecond)
	expectEvents(t, r, "ready 1.0, taken 1.1")
	r.Time = r.Time.Add(time.Hour) // an outage: the next attempt still gets its whole time
	if _, err := r.Propose(`{"done":{"id":1,"attempt":1}}`); err == nil {
		t.Error("a late report was accepted")
	}
	expectEvents(t, r, "ready 1.1, taken 1.2")
}

func TestRetriesEndInADeadLetter(t *testing.T) {
	r := fsmtest.Start(t, jobs.New())
	r.Quota = 600 // one job
	must(t, r, `{"put":{"body":"a"}}`, take, `{"fail":{"id":1,"attempt":1}}`)
	r.Advance(time.Second)
	must(t, r, take, `{"fail":{"id":1,"attempt":2}}`)
	r.Advance(time.Second)
	expectEvents(t, r, "ready 1.0, taken 1.1, paused 1.1, ready 1.1, taken 1.2, paused 1.2")
	if _, err := r.Propose(`{"drop":1}`); err == nil {
		t.Error("a live job was dropped")
	}
	r.Advance(time.Second)
	must(t, r, take, `{"fail":{"id":1,"attempt":3,"reason":"no luck"}}`)
	if job, _ := r.Query("1"); !strings.HasSuffix(job, `"state":"dead","attempt":3,"reason":"no luck"}`) {
		t.Error(job)
	}
	if _, err := r.Propose(`{"put":{}}`); err == nil {
		t.Error("the quota was exceeded")
	}
	must(t, r, `{"drop":1}`, `{"put":{}}`)
	expectEvents(t, r, "ready 1.2, taken 1.3, dead 1.3, dropped 1.3, ready 11.0")
}

func TestJobOfAWorkerThatHasGoneIsReleased(t *testing.T) {
	r := fsmtest.Start(t, jobs.New())
	must(t, r, `{"put":{"body":"a"}}`)
	first := r.Caller("")
	first.Send(take)
	first.Send(take) // must not get the job that its session releases
	second := r.Caller("").Send(take)
	first.End()
	if second.Waiting() {
		t.Fatal("the next worker still waits")
	}
	expectEvents(t, r, "ready 1.0, taken 1.1, ready 1.1, taken 1.2")
}

func TestWorkerThatGivesUpTooLateKeepsItsJob(t *testing.T) {
	r := fsmtest.Start(t, jobs.New())
	late, next := r.Caller("").Send(take), r.Caller("").Send(take)
	must(t, r, `{"put":{"body":"a"}}`)
	if late.GiveUp(); !next.Waiting() {
		t.Error("two workers have the job")
	}
	must(t, r, `{"done":{"id":3,"attempt":1}}`)
	expectEvents(t, r, "ready 3.0, taken 3.1, done 3.1")
}
