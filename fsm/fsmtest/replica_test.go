package fsmtest

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

func TestCallersOfAReplica(t *testing.T) {
	r := Start(t, newLock(""))
	expect := func(c *Call, want string, wantErr error) {
		t.Helper()
		if got, err := c.Answer(); got != want || !errors.Is(err, wantErr) || c.Waiting() != errors.Is(err, fsm.ErrLater) {
			t.Errorf("call %d: %q, %v, waiting: %v; want %q, %v", c.Index, got, err, c.Waiting(), want, wantErr)
		}
	}
	alice, bob, carol := r.Caller("alice"), r.Caller("bob"), r.Caller("")
	expect(alice.Send("acquire"), "1", nil)
	impatient, second, third, last := bob.Send("acquire"), bob.Send("acquire"), carol.Send("acquire"), carol.Send("acquire")
	expect(impatient, "", fsm.ErrLater)

	before := r.Time
	if impatient.GiveUp(); !r.Time.After(before) {
		t.Error("the notice has the time of the command before it")
	}
	alice.End()
	expect(impatient, "", ErrCallEnded)
	expect(second, "3", nil)
	expect(third, "", fsm.ErrLater)

	r.Advance(2 * lease)
	expect(third, "4", nil)
	r.EndAllCallers()
	expect(last, "", ErrCallEnded)
	if got, want := r.Events(), []Event{{"ended", "1"}, {"expired", "2"}, {"ended", "4"}}; !slices.Equal(got, want) || r.Events() != nil || bob.ID() != 2 {
		t.Errorf("the events are %v, want %v, once; bob is caller %d", got, want, bob.ID())
	}
}

// mistakes has the words with which each mistake of the machine "lock" is reported.
var mistakes = map[string]string{
	"no-events":        "must return Capabilities.Events",
	"no-callers":       "must return Capabilities.Callers",
	"later-for-nobody": "has no caller who could wait",
	"answers-twice":    "a second time",
	"answers-stranger": "has not returned fsm.Later",
}

// failing is a test that records why it fails.
type failing struct {
	testing.TB
	why string
}

func (f *failing) Fatal(args ...any) {
	f.why = fmt.Sprint(args...)
	runtime.Goexit()
}

func TestReplicaNamesMistakes(t *testing.T) {
	for fault, words := range mistakes {
		f, ended := &failing{TB: t}, make(chan struct{})
		go func() {
			defer close(ended)
			r := Start(f, newLock(fault))
			_, _ = r.Propose("acquire")
			holder := r.Caller("")
			holder.Send("acquire")
			r.Caller("").Send("acquire")
			holder.End()
		}()
		if <-ended; !strings.Contains(f.why, words) {
			t.Errorf("%s: %q, want %q", fault, f.why, words)
		}
	}
}

func TestAnswersNeedTheCapability(t *testing.T) {
	for _, r := range []fsm.Result{{Err: fsm.Later}, {Out: []fsm.Output{fsm.Answer(1, nil, "")}}} {
		err := script.NewLedger(fsm.Capabilities{Events: true}).Add(fsm.Batch{Entries: make([]fsm.Entry, 1)}, []fsm.Result{r})
		if err == nil || !strings.Contains(err.Error(), "Capabilities.Callers") {
			t.Errorf("%v: %v", r, err)
		}
	}
}

func TestTimerMayAnswerInTheTickOfAGiveUp(t *testing.T) {
	r := Start(t, newLock(""))
	r.Caller("").Send("acquire")
	call := r.Caller("").Send("acquire")
	r.Time = r.Time.Add(lease)
	call.GiveUp()
	if token, err := call.Answer(); token != "2" || err != nil {
		t.Errorf("the call has got %q, %v", token, err)
	}
}
