package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

func TestWhatNoticesEnd(t *testing.T) {
	call := fsm.Call{Index: 9, Caller: 4}
	for n, want := range map[fsm.Notice][2]bool{ // the caller, and the call
		{Kind: fsm.CallerEnded, Caller: 4}:          {true, true},
		{Kind: fsm.CallerEnded, Caller: 5}:          {},
		{Kind: fsm.CallGivenUp, Caller: 4, Call: 9}: {false, true},
		{Kind: fsm.CallGivenUp, Caller: 4, Call: 8}: {},
		{Kind: fsm.CallGivenUp, Caller: 5, Call: 9}: {},
		{Kind: fsm.AllCallersEnded}:                 {true, true},
		{Kind: 77, Caller: 4, Call: 9}:              {},
	} {
		if got := [2]bool{n.EndsCaller(call.Caller), n.EndsCall(call)}; got != want {
			t.Errorf("%+v ends %v", n, got)
		}
	}
}

func TestOnlyCallsThatWaitAreWithdrawn(t *testing.T) {
	var calls fsm.Calls
	for index := range uint64(4) {
		_ = calls.Wait(fsm.Entry{Index: 10 + index, Caller: fsm.Caller{ID: 1}})
	}
	answered, _ := calls.Next()
	for _, c := range []struct {
		notice fsm.Notice
		want   string
	}{
		{fsm.Notice{Kind: fsm.CallGivenUp, Caller: 1, Call: answered.Index}, "[]"},
		{fsm.Notice{Kind: fsm.CallGivenUp, Caller: 2, Call: 12}, "[]"},
		{fsm.Notice{Kind: fsm.CallGivenUp, Caller: 1, Call: 12}, "[{12 1}]"},
		{fsm.Notice{Kind: fsm.CallerEnded, Caller: 1}, "[{11 1} {13 1}]"},
	} {
		if got := fmt.Sprint(calls.Withdraw(c.notice)); got != c.want {
			t.Errorf("%+v withdraws %s, want %s", c.notice, got, c.want)
		}
	}
}

func TestCallsAreAQueue(t *testing.T) {
	var calls fsm.Calls
	if err := calls.Wait(fsm.Entry{Index: 1}); !errors.Is(err, fsm.ErrNoCaller) || calls.Len() != 0 {
		t.Errorf("without a caller: %v", err)
	}
	for i := range uint64(6) {
		if err := calls.Wait(fsm.Entry{Index: 10 + i, Caller: fsm.Caller{ID: 1 + i%3}}); !errors.Is(err, fsm.ErrLater) {
			t.Fatal(err)
		}
	}
	calls.Drop(fsm.Notice{Kind: fsm.CallerEnded, Caller: 2})
	if !calls.Remove(12) || calls.Remove(12) {
		t.Error("Remove does not tell whether the call was waiting")
	}
	first, _ := calls.Next()
	if got := fmt.Sprint(first, slices.Collect(calls.All())); got != "{10 1} [{13 1} {15 3}]" {
		t.Error(got)
	}
	calls.Drop(fsm.Notice{Kind: fsm.AllCallersEnded})
	if call, ok := calls.Next(); ok {
		t.Error(call)
	}
}

// inBothFormats runs a test with a function that returns a state after a snapshot and a restore. That
// function checks that the restored state has the same snapshot, as fsmtest demands.
func inBothFormats[S any](t *testing.T, test func(t *testing.T, restored func(S) S)) {
	with := func(capture func(any) (fsm.Snapshot, error), restore func(io.Reader) (S, error)) func(*testing.T) {
		return func(t *testing.T) {
			write := func(state S) []byte {
				snapshot, err := capture(state)
				if err != nil {
					t.Fatal(err)
				}
				var b bytes.Buffer
				_, _ = snapshot.WriteTo(&b)
				return b.Bytes()
			}
			test(t, func(state S) S {
				t.Helper()
				before := write(state)
				state, err := restore(bytes.NewReader(before))
				if after := write(state); err != nil || !bytes.Equal(before, after) {
					t.Fatalf("%v: the snapshot\n%q\nhas become\n%q", err, before, after)
				}
				return state
			})
		}
	}
	t.Run("JSON", with(fsm.SnapshotJSON, fsm.RestoreJSON[S]))
	t.Run("gob", with(fsm.SnapshotGob, fsm.RestoreGob[S]))
}

func TestCallsAndTimersInSnapshots(t *testing.T) {
	type state struct {
		Calls  fsm.Calls
		Timers fsm.Timers[int]
	}
	inBothFormats(t, func(t *testing.T, restored func(state) state) {
		s := restored(state{})
		s.Timers.Set("a", 1, 1)
		_ = s.Calls.Wait(fsm.Entry{Index: 5, Caller: fsm.Caller{ID: 2}})
		_ = s.Calls.Wait(fsm.Entry{Index: 6, Caller: fsm.Caller{ID: 1}})
		s = restored(s)
		if got := fmt.Sprint(slices.Collect(s.Calls.All())); got != "[{5 2} {6 1}]" || !s.Timers.Cancel("a") {
			t.Error(got)
		}
		s.Calls.Drop(fsm.Notice{Kind: fsm.AllCallersEnded})
		restored(s) // empty again, but no longer the zero value
	})
}

// talker emits an event for all that happens to it. "wait" is answered by a timer, 10 ns later.
type talker struct {
	fsm.Base
	fsm.Typed[string, string]
	timers fsm.Timers[uint64]
}

func newTalker() *talker {
	m := &talker{}
	m.Timers = m.timers.OnFire(func(t fsm.Timer[uint64]) {
		m.Emit("timer", m.Now())
		m.Answer(t.Value, "at last")
	})
	m.Notice = func(n fsm.Notice) { m.Refuse(n.Call, errors.New("")) }
	m.Handle = func(e fsm.Entry, c string) (string, error) {
		m.Emit(c, m.Now())
		if c == "wait" {
			m.timers.Set(fmt.Sprint(e.Index), e.Time+10, e.Index)
			return "", fmt.Errorf("wrapped: %w", fsm.ErrLater)
		}
		return "", errors.New("no")
	}
	return m
}

// shown has everything of a result that clients get.
func shown(r fsm.Result) string {
	text := string(r.Value) + strings.Replace(r.Err, fsm.Later, "later", 1)
	for _, o := range r.Out {
		if o.Call == 0 {
			text += fmt.Sprintf(" | %s %s", o.Topic, o.Data)
		} else {
			text += fmt.Sprintf(" | to %d: %s%s", o.Call, o.Data, o.Err)
		}
	}
	return text
}

func TestOutputsDoNotDependOnTheCutsOfBatches(t *testing.T) {
	entries := []fsm.Entry{
		{Index: 1, Time: 1, Data: []byte(`"wait"`)}, {Index: 2, Time: 5, Data: []byte(`"wait"`)},
		{Index: 3, Time: 11, Data: []byte(`"other"`)}, {Index: 4, Time: 20, Data: []byte(`{`)},
		{Index: 5, Time: 20, Data: []byte(`"other"`)},
	}
	want := []string{
		"later | wait 1", "later | wait 5", `no | timer 11 | to 1: "at last" | other 11`,
		`the command is no string: it is not JSON | timer 20 | to 2: "at last"`, "no | other 20",
	}
	for cuts := range 1 << (len(entries) - 1) {
		m, results, from := newTalker(), make([]fsm.Result, len(entries)), 0
		for i, e := range entries {
			if cuts&(1<<i) == 0 && i < len(entries)-1 {
				continue
			}
			if err := m.Apply(t.Context(), fsm.Batch{Time: e.Time, Entries: entries[from : i+1]}, results[from:i+1]); err != nil {
				t.Fatal(err)
			}
			from = i + 1
		}
		for i, r := range results { // read after all batches: later ones must not overwrite them
			if shown(r) != want[i] {
				t.Errorf("cuts %04b, command %d: %s", cuts, i+1, shown(r))
			}
		}
	}
}

func TestNoticesFollowTheTimersOfTheirTick(t *testing.T) {
	m, results := newTalker(), make([]fsm.Result, 1)
	err := errors.Join(
		m.Apply(t.Context(), fsm.Batch{Time: 1, Entries: []fsm.Entry{{Index: 1, Time: 1, Data: []byte(`"wait"`)}}}, results),
		m.Apply(t.Context(), fsm.Batch{Time: 99, Notices: []fsm.Notice{{Call: 8}, {Call: 7}}}, results))
	const want = ` | timer 99 | to 1: "at last" | to 8: refused without a reason | to 7: refused without a reason`
	if got := shown(results[0]); err != nil || got != want || results[0].Due != 0 {
		t.Errorf("%s, due at %d, %v", got, results[0].Due, err)
	}
}

// unlocks counts how often a query could have got in.
type unlocks int

func (*unlocks) Lock()     {}
func (n *unlocks) Unlock() { *n++ }

func TestNoQueryComesBetweenTimersAndTheirCommand(t *testing.T) {
	m, n := newTalker(), new(unlocks)
	m.Locker = n
	if apply(t, m, `"wait"`); *n != 1 {
		t.Errorf("unlocked %d times", *n)
	}
}
