package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// talker is a machine without a state. Its commands are "emit TOPIC BYTES", "wait", "answer NUMBER TEXT",
// "who" and "die". It emits an event of the topic "notice" for each notice.
type talker struct {
	fsm.Base
	can fsm.Capabilities

	mu          sync.Mutex
	host        []byte
	waiting     []fsm.Call // reported with Capabilities.Waiting, and not in snapshots
	notices     []fsm.Notice
	times       []int64 // of the ticks
	noticeKills int     // how many times the machine dies of a notice
	died        bool
	diesLate    bool // once, when it has stored its next batch
}

func (m *talker) Open(context.Context) (fsm.Opened, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := fsm.Opened{Name: "talker", Capabilities: m.can, Host: m.host}
	for _, c := range m.waiting {
		o.Waiting = append(o.Waiting, c.Index)
	}
	return o, nil
}

func (m *talker) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range b.Notices {
		if m.noticeKills--; m.noticeKills >= 0 {
			return errors.New("bad news")
		}
		m.waiting = slices.DeleteFunc(m.waiting, func(c fsm.Call) bool { return n.EndsCaller(c.Caller) || c == fsm.Call{Index: n.Call, Caller: n.Caller} })
		m.notices, m.times = append(m.notices, n), append(m.times, b.Time)
		results[0].Out = append(results[0].Out, fsm.Event("notice", fmt.Append(nil, n)))
	}
	for i, e := range b.Entries {
		words := append(strings.Fields(string(e.Data)), "", "", "")
		switch r := &results[i]; words[0] {
		case "emit":
			n, _ := strconv.Atoi(words[2])
			r.Out = []fsm.Output{fsm.Event(words[1], make([]byte, n))}
		case "wait":
			r.Err, m.waiting = fsm.Later, append(m.waiting, fsm.Call{Index: e.Index, Caller: e.Caller.ID})
		case "answer":
			n, _ := strconv.ParseUint(words[1], 10, 64)
			r.Out = []fsm.Output{fsm.Answer(n, []byte(words[2]), "")}
			m.waiting = slices.DeleteFunc(m.waiting, func(c fsm.Call) bool { return c.Index == n })
		case "who":
			r.Value = fmt.Append(nil, e.Caller)
		case "die":
			if !m.died {
				m.died = true
				return errors.New("told to die")
			}
		}
	}
	if m.host = bytes.Clone(b.Host); m.diesLate {
		m.diesLate = false
		return errors.New("told to die after the commit")
	}
	return nil
}

func (m *talker) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(0) }

func (m *talker) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.host = info.Host
	_, err := io.ReadAll(r)
	return err
}

type talkRig struct {
	*rig
	m   *talker
	seq uint64
}

// talking runs a test in virtual time.
func talking(t *testing.T, set func(*rig, *talker), test func(*testing.T, *talkRig)) {
	synctest.Test(t, func(t *testing.T) {
		m := &talker{can: fsm.Capabilities{Events: true, Callers: true}}
		r := &talkRig{m: m, rig: newRig(t, func(r *rig) {
			r.cfg.CreatedLevel, r.cfg.Machine = level.Callers, func(context.Context) (fsm.Machine, error) { return m, nil }
			if set != nil {
				set(r, m)
			}
		})}
		synctest.Wait()
		test(t, r)
	})
}

func (r *talkRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// say executes a command in a session, or without one for 0.
func (r *talkRig) say(session byte, words ...any) service.Receipt {
	r.t.Helper()
	c := service.Command{Data: fmt.Appendln(nil, words...)}
	if r.seq++; session != 0 {
		c.Session = service.Session{ID: service.SessionID{session}, Seq: r.seq, AckedBelow: r.seq}
	}
	got, err := r.g.Propose(context.Background(), c)
	r.must(err)
	return got
}

func (r *talkRig) page(q service.EventQuery) (service.EventPage, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return r.g.NextEvents(ctx, q)
}

func (r *talkRig) present() service.EventPosition {
	page, err := r.page(service.EventQuery{})
	r.must(err)
	return page.Position
}

// topics reads pages until one is empty.
func (r *talkRig) topics(q service.EventQuery) (topics []string) {
	r.t.Helper()
	for {
		page, err := r.page(q)
		if r.must(err); len(page.Events) == 0 {
			return topics
		}
		for _, e := range page.Events {
			topics = append(topics, e.Topic)
		}
		q.After, err = service.ParseEventPosition(page.Position.String())
		r.must(err)
	}
}

// await returns how a call ends, or the zero value if it does not.
func (r *talkRig) await(session byte, number uint64) (end service.CallEnd) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	ends, err := r.g.AwaitCalls(ctx, service.Calls{Session: service.SessionID{session}, Numbers: []uint64{number}})
	if err != nil {
		r.t.Error(err)
	}
	return append(ends, end)[0]
}

func (r *talkRig) expectNotices(want ...fsm.Notice) {
	r.t.Helper()
	synctest.Wait()
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if !slices.Equal(r.m.notices, want) {
		r.t.Fatalf("notices %v, want %v", r.m.notices, want)
	}
}

func TestEventsComeOnceAndInOrder(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		from := r.present()
		r.session(1)
		for _, topic := range []string{"a", "ab", "b"} {
			r.say(1, "emit", topic, 20<<10)
		}
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
		r.say(0, "die") // the replay brings all events again
		r.say(0, "emit a")
		for _, c := range []struct {
			q    service.EventQuery
			want string
		}{
			{service.EventQuery{After: from, Prefix: true}, "a ab b notice a"},
			{service.EventQuery{After: from, Prefix: true, First: true}, "a ab b notice a"},
			{service.EventQuery{After: from, Topic: "a", Prefix: true}, "a ab a"},
			{service.EventQuery{After: from, Topic: "a"}, "a a"},
			{service.EventQuery{After: service.AfterCommand(service.Token{Number: 3}), Prefix: true}, "notice a"},
		} {
			if got := strings.Join(r.topics(c.q), " "); got != c.want {
				t.Errorf("%+v: %q, want %q", c.q, got, c.want)
			}
		}
	})
}

func TestWaiterOutlastsTheRing(t *testing.T) {
	talking(t, func(r *rig, _ *talker) { r.cfg.Queues.TailBytes = 256 << 10 }, func(t *testing.T, r *talkRig) {
		from, got, pages := r.present(), make(chan service.Event), 0
		go func() {
			for q := (service.EventQuery{Topic: "rare", Prefix: true, After: from}); ; pages++ {
				page, err := r.page(q)
				if err != nil {
					t.Error(err)
				}
				if q.After = page.Position; err != nil || len(page.Events) > 0 {
					got <- append(page.Events, service.Event{})[0]
					return
				}
			}
		}()
		for range 100 {
			time.Sleep(time.Millisecond)
			r.say(0, "emit", "ra", 10<<10)
		}
		synctest.Wait()
		r.say(0, "emit", "rarely", 2<<20)
		if e := <-got; e.Topic != "rarely" || e.Err == "" || len(e.Data) > 0 {
			t.Errorf("%.100v", e)
		}
		if pages < 4 || pages > 16 {
			t.Errorf("the waiter got a new position %d times while the ring turned over 4 times", pages)
		}
		if _, err := r.page(service.EventQuery{Topic: "rare", After: from}); !errors.Is(err, engine.ErrCompacted) {
			t.Errorf("an old position: %v", err)
		}
		if r.g.a.events.IsAwaited() {
			t.Error("a waiter is left behind")
		}
	})
}

func TestEventsAfterASnapshotAndARestore(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		before := r.present()
		r.say(0, "emit a")
		synctest.Wait()
		after := r.present()
		r.say(0, "who")
		var backup bytes.Buffer
		_, err := r.g.Backup(t.Context(), &backup)
		r.must(err)
		r.snapshot()
		r.say(0, "emit b")
		r.restart()
		if _, err := r.page(service.EventQuery{Prefix: true, After: before}); !errors.Is(err, engine.ErrCompacted) {
			t.Errorf("before an event that the snapshot has replaced: %v", err)
		}
		if got := r.topics(service.EventQuery{Prefix: true, After: after}); !slices.Equal(got, []string{"b"}) {
			t.Errorf("after it: %v", got)
		}
		ended := make(chan error)
		go func() { _, err := r.page(service.EventQuery{Topic: "c", After: after}); ended <- err }()
		synctest.Wait()
		begins, err := r.g.RestoreStaged(t.Context(), r.stagedFrom(backup.Bytes()), false)
		r.must(err)
		if err := <-ended; !errors.Is(err, engine.ErrOtherHistory) {
			t.Errorf("a waiter during a restore: %v", err)
		}
		if got := r.topics(service.EventQuery{Prefix: true, After: service.AfterCommand(begins)}); !slices.Equal(got, []string{"notice"}) {
			t.Errorf("after the restore: %v", got)
		}
	})
}

func TestCallsEnd(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		r.session(1)
		r.session(2)
		var numbers [4]uint64
		for i := range numbers {
			got := r.say(1, "wait")
			if numbers[i] = got.Token.Number; !got.Later() {
				t.Fatal(got)
			}
		}
		r.say(2, "who")
		r.say(0, "answer", numbers[0], "early")
		r.snapshot()
		r.restart()
		ends := make([]service.CallEnd, len(numbers))
		var all sync.WaitGroup
		for i := range numbers {
			all.Go(func() { ends[i] = r.await(1, numbers[i]) })
		}
		synctest.Wait()
		giveUp := func(session byte, call uint64, want service.CallEnding) {
			t.Helper()
			if end, err := r.g.GiveUp(t.Context(), service.Calls{Session: service.SessionID{session}, Numbers: []uint64{call}}); err != nil || end.How != want {
				t.Errorf("give up %d: %+v, %v", call, end, err)
			}
		}
		giveUp(2, numbers[1], service.Unknown) // another session's
		r.say(0, "answer", numbers[1], "late")
		giveUp(1, numbers[1], service.Answered)
		giveUp(1, numbers[2], service.GivenUp)
		r.say(0, "answer", numbers[2], "ignored")
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
		all.Wait()
		for i, want := range []string{"1 early", "1 late", "2 ", "3 "} {
			if got := fmt.Sprint(ends[i].How, " ", string(ends[i].Value)); got != want {
				t.Errorf("call %d: %q, want %q", i, got, want)
			}
		}
		if end := r.await(2, numbers[0]); end.How != service.Unknown {
			t.Errorf("another session gets %+v", end)
		}
		r.expectNotices(fsm.Notice{Kind: fsm.CallGivenUp, Caller: 5, Call: 2}, fsm.Notice{Kind: fsm.CallGivenUp, Caller: 1, Call: 3}, fsm.Notice{Kind: fsm.CallerEnded, Caller: 1})
		if !slices.IsSorted(r.m.times) || len(slices.Compact(r.m.times)) != 3 {
			t.Errorf("the ticks have the times %v", r.m.times)
		}
		time.Sleep(calls.KeptFor + time.Second)
		r.say(0, "answer", r.say(2, "wait").Token.Number)
		if c := r.g.a.calls; c.Encode()[0] != 1 || c.IsAwaited() { // the bytes begin with the number of calls
			t.Errorf("left behind: %+v", c)
		}
	})
}

func TestDurableMachineAndItsCalls(t *testing.T) {
	talking(t, func(_ *rig, m *talker) { m.can.Durable = true }, func(t *testing.T, r *talkRig) {
		r.session(1)
		from, call := r.present(), r.say(1, "wait").Token.Number
		r.snapshot()
		r.say(0, "emit a")
		r.say(0, "die")
		if end, got := r.await(1, call), r.topics(service.EventQuery{Topic: "a", After: from}); end.How != 0 || len(got) != 1 {
			t.Errorf("after a crash of the machine alone: %+v, %v", end, got)
		}
		r.say(0, "answer", call, "lost")
		r.restart()
		synctest.Wait()
		if end := r.await(1, call); end.How != service.Unknown {
			t.Errorf("a call that may have been answered: %+v", end)
		}
		if _, err := r.page(service.EventQuery{Topic: "a", After: from}); !errors.Is(err, engine.ErrCompacted) {
			t.Errorf("events that were not replayed: %v", err)
		}
	})
}

func TestRestoreEndsAllCallersDespiteACrash(t *testing.T) {
	talking(t, func(_ *rig, m *talker) { m.can.Durable, m.noticeKills = true, 1 }, func(t *testing.T, r *talkRig) {
		r.session(1)
		call := r.say(1, "wait").Token.Number
		var backup bytes.Buffer
		_, err := r.g.Backup(t.Context(), &backup)
		r.must(err)
		r.must(r.restore(t.Context(), r.stagedFrom(backup.Bytes())))
		r.expectNotices(fsm.Notice{Kind: fsm.AllCallersEnded})
		if end := r.await(1, call); end.How != service.SessionEnded {
			t.Errorf("%+v", end)
		}
	})
}

func TestNoticeThatKillsCanBeSkipped(t *testing.T) {
	talking(t, func(_ *rig, m *talker) { m.noticeKills = 1000 }, func(t *testing.T, r *talkRig) {
		r.session(1)
		r.say(1, "who")
		_ = r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0)
		r.until("the machine is halted", func() bool { return r.g.a.life().Halt() != nil && r.g.a.life().Phase() == life.Halted })
		r.must(r.g.Resolve(t.Context(), service.Resolution{At: 2, Skip: true}))
		if _, err := r.add(1, service.Session{ID: service.SessionID{1}, Seq: 2}); !errors.Is(err, engine.ErrSessionExpired) {
			t.Errorf("the closed session: %v", err)
		}
	})
}

func TestCallerIsKnownFromItsLevelOn(t *testing.T) {
	for created, want := range map[int]string{level.Callers - 1: "{0 }", level.Callers: "{2 ann}"} {
		talking(t, func(r *rig, _ *talker) { r.cfg.CreatedLevel = created }, func(t *testing.T, r *talkRig) {
			r.must(r.g.OpenSession(t.Context(), service.SessionID{1}, service.SessionOptions{Name: "ann"}))
			got, err := r.g.Propose(t.Context(), service.Command{Data: []byte("wait")})
			if got.Later() == (created == level.Callers) || got.Later() == errors.Is(err, engine.ErrResultGone) {
				t.Errorf("level %d, a call without a session: %+v, %v", created, got, err)
			}
			r.say(1, "who")
			r.snapshot()
			r.restart()
			if got := string(r.say(1, "who").Value); got != want {
				t.Errorf("level %d: %s", created, got)
			}
			if err := r.g.OpenSession(t.Context(), service.SessionID{2}, service.SessionOptions{Timeout: time.Second}); errors.Is(err, engine.ErrUnsupported) == (created == level.Callers) {
				t.Errorf("level %d, a timeout: %v", created, err)
			}
		})
	}
}

func TestForgottenCapabilitiesAreNamed(t *testing.T) {
	talking(t, func(_ *rig, m *talker) { m.can = fsm.Capabilities{} }, func(t *testing.T, r *talkRig) {
		r.session(1)
		_, err := r.g.Propose(t.Context(), service.Command{Data: []byte("wait"), Session: service.Session{ID: service.SessionID{1}, Seq: 1}})
		if !errors.Is(err, engine.ErrResultGone) || !strings.Contains(err.Error(), "Capabilities.Callers") {
			t.Error(err)
		}
		if _, err := r.page(service.EventQuery{}); err == nil || !strings.Contains(err.Error(), "Capabilities.Events") {
			t.Error(err)
		}
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
		r.expectNotices()
	})
}

func TestSessionTimesOut(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		id, ann := service.SessionID{1}, service.OwnerOf("ann")
		r.must(r.g.OpenSession(t.Context(), id, service.SessionOptions{Timeout: 3 * time.Second, Owner: ann}))
		r.say(1, "who")
		r.snapshot()
		r.restart()
		last := r.g.consensus.status().Last
		for range 10 {
			time.Sleep(3*time.Second - time.Millisecond)
			r.must(r.g.KeepAlive(t.Context(), id, ann))
		}
		if now := r.g.consensus.status().Last; now > last+1 { // one comparison of the replicas
			t.Errorf("keep-alives have moved the log from %d to %d", last, now)
		}
		time.Sleep(3*time.Second - time.Millisecond)
		if err := r.g.KeepAlive(t.Context(), id, service.OwnerOf("bob")); !errors.Is(err, engine.ErrSessionExpired) {
			t.Errorf("another owner: %v", err)
		}
		r.expectNotices()
		time.Sleep(11 * time.Millisecond) // the leader searches every 10 ms
		r.expectNotices(fsm.Notice{Kind: fsm.CallerEnded, Caller: 1})
		if err := r.g.KeepAlive(t.Context(), id, ann); !errors.Is(err, engine.ErrSessionExpired) {
			t.Errorf("too late: %v", err)
		}
	})
}

func TestSessionsWithATimeoutAreNeverEvicted(t *testing.T) {
	talking(t, func(r *rig, _ *talker) { r.cfg.Limits.Sessions = 20 }, func(t *testing.T, r *talkRig) {
		next := byte(0)
		fill := func(owner service.Owner) (opened int) {
			for {
				if err := r.g.OpenSession(t.Context(), service.SessionID{next + 1}, service.SessionOptions{Timeout: time.Hour, Owner: owner}); err != nil {
					if !errors.Is(err, engine.ErrBusy) {
						t.Fatal(err)
					}
					return opened
				}
				next, opened = next+1, opened+1
			}
		}
		if first, second, rest := fill(service.OwnerOf("ann")), fill(service.OwnerOf("bob")), fill(0); first != 15 || second != 3 || rest != 0 {
			t.Errorf("the owners have got %d, %d and %d sessions", first, second, rest)
		}
		for id := range byte(3) {
			r.session(100 + id)
			r.say(100+id, "who")
		}
		r.expectNotices(fsm.Notice{Kind: fsm.CallerEnded, Caller: 1})
		for id := range next {
			r.must(r.g.KeepAlive(t.Context(), service.SessionID{id + 1}, 0))
		}
	})
}

func TestOutputsAreCompared(t *testing.T) {
	sums := map[uint64]bool{}
	outputs := [][]fsm.Output{nil, {{Topic: "a"}}, {{Topic: "b"}}, {{Topic: "a", Data: []byte("x")}}, {{Topic: "a"}, {Topic: "b"}},
		{{Topic: "b"}, {Topic: "a"}}, {{Call: 1}}, {{Call: 2}}, {{Call: 1, Err: "x"}}, {{Call: 1, Data: []byte("x")}}}
	for _, out := range outputs {
		a := assembleApplier(&shared{retained: newRetained(QueueLimits{})})
		a.st.limits.Limits = service.Limits{}.WithDefaults()
		a.st.level, a.opened.Capabilities = level.Callers, fsm.Capabilities{Events: true, Callers: true}
		a.passOn(out, service.EventPosition{Number: 7}, 0)
		sums[a.st.digests.Sum] = true
	}
	if len(sums) != len(outputs) {
		t.Errorf("%d different outputs have %d digests", len(outputs), len(sums))
	}
}

func TestTicksHaveNewTimesFromTheirLevelOn(t *testing.T) {
	for created, want := range map[int]time.Duration{level.NewTickTimes - 1: 0, level.NewTickTimes: 1} {
		talking(t, func(r *rig, _ *talker) { r.cfg.CreatedLevel = created }, func(t *testing.T, r *talkRig) {
			tick := func() time.Time {
				_, err := r.g.proposer.control(t.Context(), codec.Tick(0))
				r.must(err)
				return r.g.Status().Time
			}
			if first, second := tick(), tick(); second.Sub(first) != want {
				t.Errorf("level %d: ticks at %v and %v", created, first, second)
			}
		})
	}
}
