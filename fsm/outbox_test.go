package fsm_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
)

// post adds a job for each command, and notes what becomes of the jobs.
type post struct {
	fsm.Base
	fsm.Typed[string, string]
	mu    sync.Mutex
	state postState
}

type postState struct {
	Box fsm.Outbox[string]
	Log []string
}

func newPost() *post {
	m := &post{}
	m.Locker = &m.mu
	m.Handle = func(_ fsm.Entry, text string) (string, error) { return m.state.Box.Add(text), nil }
	m.Outbox = m.state.Box.Serve(fsm.OutboxHandlers[string]{
		Done: func(_ fsm.Entry, job fsm.Job[string], result []byte) {
			m.state.Log = append(m.state.Log, fmt.Sprintf("%s: %q", job.Value, result))
		},
		Failed: func(job fsm.Job[string], reason string) {
			m.state.Log = append(m.state.Log, fmt.Sprint(job.Value, " ", job.Attempts, ": ", reason))
			if reason == "for ever" {
				m.state.Box.Cancel(job.ID)
			}
		},
		Allow: func(c fsm.Caller) bool { return c.Name != "guest" },
	})
	return m
}

func (m *post) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "post", Capabilities: fsm.Capabilities{Ticks: true, Callers: true}}, nil
}

func (m *post) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return json.Marshal(m.state)
}

func (m *post) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.state) }

func (m *post) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state, err = fsm.RestoreJSON[postState](r)
	return err
}

const take = `{"$outbox":"take"}`

func report(kind, id, more string) string {
	return fmt.Sprintf(`{"$outbox":%q,"id":%q%s}`, kind, id, more)
}

func TestMachineWithAnOutbox(t *testing.T) {
	fsmtest.Run(t, fsmtest.InProcess(func() fsm.Machine { return newPost() }), fsmtest.Options{
		Command: func(r *rand.Rand) []byte {
			return []byte([]string{`"a"`, `"b"`, take, take, report("done", "x", "")}[r.IntN(5)])
		},
	})
}

// office drives a post. The state goes through a snapshot after each step.
type office struct {
	*post
	t        *testing.T
	restored func(postState) postState
	index    uint64
	time     int64
}

func inOffices(t *testing.T, test func(t *testing.T, o *office)) {
	inBothFormats(t, func(t *testing.T, restored func(postState) postState) {
		test(t, &office{post: newPost(), t: t, restored: restored, time: 1e18})
	})
}

func (o *office) run(b fsm.Batch) fsm.Result {
	o.t.Helper()
	results := make([]fsm.Result, 1)
	if err := o.Apply(o.t.Context(), b, results); err != nil {
		o.t.Fatal(err)
	}
	o.state = o.restored(o.state)
	return results[0]
}

func (o *office) send(caller uint64, command string) fsm.Result {
	o.t.Helper()
	o.index++
	e := fsm.Entry{Index: o.index, Time: o.time, Data: []byte(command), Caller: fsm.Caller{ID: caller}}
	return o.run(fsm.Batch{Time: o.time, Entries: []fsm.Entry{e}})
}

func (o *office) tick(after time.Duration, notices ...fsm.Notice) fsm.Result {
	o.t.Helper()
	o.time += int64(after)
	return o.run(fsm.Batch{Time: o.time, Notices: notices})
}

func (o *office) add(text string) (id string) {
	return strings.Trim(string(o.send(0, `"`+text+`"`).Value), `"`)
}

func (o *office) expect(r fsm.Result, want string) {
	o.t.Helper()
	if shown(r) != want {
		o.t.Fatalf("got  %s\nwant %s", shown(r), want)
	}
}

func (o *office) expectLog(want ...string) {
	o.t.Helper()
	if !slices.Equal(o.state.Log, want) {
		o.t.Fatalf("got  %q\nwant %q", o.state.Log, want)
	}
}

func handed(id string, attempt int, text string) string {
	return fmt.Sprintf(`{"$outbox":"job","id":%q,"attempt":%d,"job":%q}`, id, attempt, text)
}

func TestOutcomeIsRecordedOnce(t *testing.T) {
	inOffices(t, func(t *testing.T, o *office) {
		o.expect(o.send(1, take), "later")
		r := o.send(0, `"a"`)
		a, b := strings.Trim(string(r.Value), `"`), o.add("b")
		o.expect(r, fmt.Sprintf(`%q | to 1: %s`, a, handed(a, 1, "a")))
		o.expect(o.send(2, " {\n\t\"$outbox\" : \"take\" }"), handed(b, 1, "b"))

		notHeld := fmt.Sprintf("this session does not hold job %q, so nothing was recorded: take the next one", a)
		o.expect(o.send(2, report("done", a, "")), notHeld)
		o.expect(o.send(2, report("failed", a, "")), notHeld)
		o.expect(o.send(2, report("done", b, `,"result_base64":"/w=="`)), "")
		o.expect(o.send(1, report("done", a, `,"result":"sent"`)), "")
		o.expect(o.send(1, report("done", a, "")), notHeld)
		o.expectLog(`b: "\xff"`, `a: "sent"`)
		if o.state.Box.Len() != 0 {
			t.Error("jobs are left")
		}
	})
}

func TestFailedJobsComeBackAfterGrowingPauses(t *testing.T) {
	inOffices(t, func(t *testing.T, o *office) {
		id := o.add("a")
		o.send(1, take)
		for attempt, pause := 2, 100*time.Millisecond; attempt < 70; attempt, pause = attempt+1, min(2*pause, 5*time.Minute) {
			if r := o.send(1, report("failed", id, `,"reason":"busy"`)); r.Due != 0 {
				t.Fatal("the group does not rest, although no worker waits")
			}
			if r := o.send(1, take); r.Err != fsm.Later || r.Due != o.time+int64(pause) {
				t.Fatalf("attempt %d: %s, due in %s", attempt, shown(r), time.Duration(r.Due-o.time))
			}
			o.expect(o.tick(pause), fmt.Sprintf(" | to %d: %s", o.index, handed(id, attempt, "a")))
		}
		o.state.Log = nil
		o.send(1, report("failed", id, `,"reason":"for ever"`))
		o.expectLog("a 69: for ever")
		if o.state.Box.Len() != 0 {
			t.Error("the handler could not give the job up")
		}
	})
}

func TestJobsOfAWorkerThatHasGoneAreReleased(t *testing.T) {
	for _, n := range []fsm.Notice{{Kind: fsm.CallerEnded, Caller: 1}, {Kind: fsm.CallGivenUp, Caller: 1, Call: 2}} {
		inOffices(t, func(t *testing.T, o *office) {
			id := o.add("a")
			o.send(1, take) // command 2
			o.send(2, take)
			o.send(3, take) // command 4
			o.tick(1, fsm.Notice{Kind: fsm.CallGivenUp, Caller: 3, Call: 2})
			o.expectLog()
			o.tick(1, n, fsm.Notice{Kind: fsm.CallerEnded, Caller: 2})
			o.expect(o.tick(time.Second), " | to 4: "+handed(id, 2, "a"))
			o.send(1, report("done", id, ""))
			o.tick(1, fsm.Notice{Kind: fsm.AllCallersEnded})
			o.expectLog("a 1: the worker has ended", "a 2: the worker has ended")
		})
	}
}

func TestCancelledJobHasNoOutcome(t *testing.T) {
	inOffices(t, func(t *testing.T, o *office) {
		held, open := o.add("a"), o.add("b")
		o.send(1, take)
		if box := &o.state.Box; box.Len() != 2 || !box.Cancel(held) || !box.Cancel(open) || box.Cancel(open) {
			t.Error("Cancel does not tell whether the job was there")
		}
		o.send(1, report("done", held, ""))
		o.expect(o.send(1, take), "later")
		o.expectLog()
	})
}

func TestIDsOfJobsDoNotRepeatAfterARestore(t *testing.T) {
	inOffices(t, func(t *testing.T, o *office) {
		ids := []string{fsm.Entry{Index: 1, Time: o.time}.ID(), o.add("a"), o.add("a")}
		o.state = postState{}
		o.tick(time.Millisecond)
		if ids = append(ids, o.add("b")); !slices.IsSorted(ids) || len(slices.Compact(slices.Clone(ids))) != 4 {
			t.Error(ids)
		}
	})
}

func TestRefusedWorkersChangeNothing(t *testing.T) {
	inOffices(t, func(t *testing.T, o *office) {
		o.add("a")
		before, _ := o.Query(t.Context(), fsm.Query{})
		for _, c := range []struct {
			caller        fsm.Caller
			command, want string
		}{
			{fsm.Caller{}, take, "needs a session"},
			{fsm.Caller{ID: 1, Name: "guest"}, take, `does not allow "guest"`},
			{fsm.Caller{ID: 1}, `{"$outbox":"steal"}`, `expected "take"`},
			{fsm.Caller{ID: 1}, `{"$outbox":"take","many":3}`, `no field "many"`},
			{fsm.Caller{ID: 1}, `{"$outbox"`, "not JSON"},
			{fsm.Caller{ID: 1}, `{"a":1,"$outbox":"take"}`, "is no string"},
		} {
			r := o.run(fsm.Batch{Time: o.time, Entries: []fsm.Entry{{Index: 2, Time: o.time, Data: []byte(c.command), Caller: c.caller}}})
			if after, _ := o.Query(t.Context(), fsm.Query{}); !strings.Contains(r.Err, c.want) || string(after) != string(before) {
				t.Errorf("%s: %s; the state is %s", c.command, shown(r), after)
			}
		}
	})
}

func TestUnwritableJobBlocksNoOther(t *testing.T) {
	var box fsm.Outbox[float64]
	var reason string
	d := box.Serve(fsm.OutboxHandlers[float64]{Failed: func(_ fsm.Job[float64], why string) { reason = why }})
	d.Begin(1)
	box.Add(math.NaN())
	box.Add(7)
	r := d.Execute(fsm.Entry{Index: 1, Time: 1, Data: []byte(take), Caller: fsm.Caller{ID: 1}})
	if !strings.HasSuffix(string(r.Value), `"job":7}`) || !strings.Contains(reason, "JSON") || box.Len() != 2 {
		t.Errorf("%s, %q", shown(r), reason)
	}
}

func TestOrdinaryCommandsAreNotDecodedForTheOutbox(t *testing.T) {
	var box fsm.Outbox[int]
	m := fsm.Typed[[]byte, []byte]{
		Decode: func(b []byte) ([]byte, error) { return b, nil },
		Encode: func(b []byte) ([]byte, error) { return b, nil },
		Handle: func(_ fsm.Entry, b []byte) ([]byte, error) { return b, nil },
		Outbox: box.Serve(fsm.OutboxHandlers[int]{}),
	}
	ctx, results := t.Context(), make([]fsm.Result, 1)
	b := fsm.Batch{Entries: []fsm.Entry{{Data: []byte(`{"pay":{"order":"a"}}`)}}}
	if n := testing.AllocsPerRun(100, func() { _ = m.Apply(ctx, b, results) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
