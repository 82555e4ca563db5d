package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

// brittles makes machines that note each command in their state and as an event, and only then panic on it:
// on "boom" and "disk", and on the word in "allergy". "wait" and "answer NUMBER" make a call, and "timer" sets
// a timer that panics.
type brittles struct {
	made, snapshots          atomic.Int64
	allergy                  atomic.Value
	durable, untracked       bool
	startTakes, commandTakes time.Duration
	queryTakes               time.Duration
}

type brittle struct {
	fsm.Base
	typed  fsm.Typed[string, string]
	all    *brittles
	file   string // of a durable one
	timers fsm.Timers[int]
	mu     sync.Mutex
	state  struct {
		Words []string
		Host  []byte
	}
}

type trackedBrittle struct{ *brittle }

func (m trackedBrittle) Executing() (fsm.CrashSource, uint64) { return m.typed.Executing() }

func (b *brittles) factory(context.Context) (fsm.Machine, error) {
	b.made.Add(1)
	time.Sleep(b.startTakes)
	m := &brittle{all: b}
	m.typed.Handle, m.typed.Decode = m.handle, func(data []byte) (string, error) { return string(data), nil }
	m.typed.Timers = m.timers.OnFire(func(fsm.Timer[int]) { panic("too late") })
	if b.untracked {
		return m, nil
	}
	return trackedBrittle{m}, nil
}

func (m *brittle) handle(e fsm.Entry, word string) (string, error) {
	m.mu.Lock()
	m.state.Words = append(m.state.Words, word)
	m.mu.Unlock()
	m.typed.Emit(word, nil)
	time.Sleep(m.all.commandTakes) // a query can see the word now
	switch verb, number, _ := strings.Cut(word, " "); verb {
	case "boom", m.all.allergy.Load():
		panic("no such seat")
	case "disk":
		panic(&fs.PathError{Op: "write", Path: "db", Err: syscall.EACCES})
	case "timer":
		m.timers.Set("t", e.Time, 0)
	case "wait":
		return "", fsm.ErrLater
	case "answer":
		n, _ := strconv.ParseUint(number, 10, 64)
		m.typed.Answer(n, "at last")
	}
	return word, nil
}

func (m *brittle) Open(ctx context.Context) (fsm.Opened, error) {
	if m.all.durable {
		m.file = filepath.Join(fsm.Dir(ctx), "state")
		b, _ := os.ReadFile(m.file)
		_ = json.Unmarshal(b, &m.state) // there is none at first
	}
	can := fsm.Capabilities{Events: true, Callers: true, Ticks: !m.all.untracked, Durable: m.all.durable, QueriesIgnoreTime: true}
	return fsm.Opened{Name: "brittle", Capabilities: can, Host: m.state.Host}, nil
}

func (m *brittle) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	return errors.Join(m.typed.Apply(ctx, b, results), m.store(b.Host))
}

func (m *brittle) store(host []byte) error {
	if m.file == "" {
		return nil
	}
	m.state.Host = host
	b, _ := json.Marshal(&m.state)
	return os.WriteFile(m.file, b, 0o600)
}

func (m *brittle) Query(context.Context, fsm.Query) ([]byte, error) {
	time.Sleep(m.all.queryTakes)
	m.mu.Lock()
	defer m.mu.Unlock()
	return []byte(strings.Join(m.state.Words, ",")), nil
}

func (m *brittle) Snapshot(context.Context) (fsm.Snapshot, error) {
	m.all.snapshots.Add(1)
	return fsm.SnapshotJSON(m.state.Words)
}

func (m *brittle) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) (err error) {
	m.state.Words, err = fsm.RestoreJSON[[]string](r)
	return errors.Join(err, m.store(info.Host))
}

type skipRig struct {
	*talkRig
	*brittles
	seq uint64
}

// skipping runs a test in a bubble, with the leader of a group that skips. It has the session 1.
func skipping(t *testing.T, machines *brittles, set func(*rig), test func(*testing.T, *skipRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(1), "c": running(1)}, func(r *rig) {
			r.cfg.Dir, r.cfg.Machine, r.cfg.CreatedLevel = t.TempDir(), machines.factory, level.Skips
			if r.cfg.SkipsCrashes = func() bool { return true }; set != nil {
				set(r)
			}
		})
		r.engine.Lead(false)
		time.Sleep(machines.startTakes)
		synctest.Wait()
		r.engine.Lead(true)
		r.session(1)
		test(t, &skipRig{talkRig: &talkRig{rig: r}, brittles: machines})
	})
}

// eachDurability runs a test with a machine in memory, and with one on disk.
func eachDurability(t *testing.T, test func(*testing.T, *skipRig)) {
	for _, durable := range []bool{false, true} {
		t.Run(fmt.Sprint("durable=", durable), func(t *testing.T) { skipping(t, &brittles{durable: durable}, nil, test) })
	}
}

// begin commits commands of the session as one batch. The function returns their answers, refusals or codes of errors.
func (r *skipRig) begin(words ...string) func() []string {
	cs, got := make([]service.Command, len(words)), make([]string, len(words))
	for i, word := range words {
		r.seq++
		cs[i] = service.Command{Data: []byte(word), Session: service.Session{ID: service.SessionID{1}, Seq: r.seq}}
	}
	var answered sync.WaitGroup
	answered.Add(len(cs))
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	r.g.ProposeAsync(ctx, cs, func(i int, rec service.Receipt, err error) {
		if got[i] = strings.Trim(string(rec.Value), `"`) + rec.Err; err != nil {
			got[i] = string(engine.AsError(err).Code)
		}
		answered.Done()
	})
	return func() []string { answered.Wait(); cancel(); return got }
}

var wasSkipped = poison.SkippedText("panic: no such seat")

func (r *skipRig) expect(what string, got []string, want ...string) {
	r.t.Helper()
	if !slices.Equal(got, want) {
		r.t.Errorf("%s: %q, want %q", what, got, want)
	}
}

func (r *skipRig) read(c service.Consistency) []string {
	a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: c})
	if err != nil {
		return []string{err.Error()}
	}
	return strings.Split(string(a.Value), ",")
}

func (r *skipRig) tailUpTo(number uint64) (words []string) {
	_ = r.g.TailFrom(context.Background(), service.Token{Number: 1}, func(e service.TailEntry) error {
		if words = append(words, string(e.Data)); e.Number == number {
			return io.EOF
		}
		return nil
	})
	return words
}

func (r *skipRig) expectMachines(want int64) {
	r.t.Helper()
	synctest.Wait()
	if m := r.g.Status().Machine; r.made.Load() != want || m.State != "running" || m.Skipping || m.Halted != nil {
		r.t.Errorf("%d machines, want %d: %+v", r.made.Load(), want, m)
	}
}

func (r *skipRig) expectHalt(number uint64, cause string) {
	r.t.Helper()
	time.Sleep(2 * time.Minute)
	if s := r.g.Status(); s.Machine.State != "halted" || s.Machine.Halted.Number != number || !strings.Contains(s.Machine.Halted.Cause, cause) || len(s.Skipped) > 0 {
		r.t.Errorf("%+v %+v", s, s.Machine.Halted)
	}
}

// foreign commits commands of another leader, and returns the position of the first.
func (r *skipRig) foreign(words ...string) engine.Position {
	var entries []engine.Entry
	for _, word := range words {
		entries = append(entries, engine.Entry{Kind: engine.KindCommand, Data: entryOf(&codec.Header{Origin: 1, Ref: 1}, []byte(word))})
	}
	r.engine.Append(entries...)
	return entries[0].Position
}

func threw(number uint64, at engine.Position) engine.Entry {
	return decided(poison.Decision{Number: number, At: at, Threw: true, Exception: "panic: no such seat"})
}

func TestSkipLeavesTheRestOfItsBatchAlone(t *testing.T) {
	eachDurability(t, func(t *testing.T, r *skipRig) {
		from, began := r.present(), time.Now()
		got := r.begin("a", "wait", "boom", "answer 2", "boom", "boom", "b")()
		r.expect("answers", got, "a", fsm.Later, wasSkipped, "answer 2", wasSkipped, wasSkipped, "b")
		if waited := time.Since(began); waited >= backoffMin {
			t.Errorf("the replica paused for %v of simulated time", waited)
		}
		r.expectMachines(1 + 3)
		r.expect("state", r.read(service.Linearizable), "a", "wait", "answer 2", "b")
		r.expect("events", r.topics(service.EventQuery{After: from, Prefix: true}), "a", "wait", "answer 2", "b")
		if end := r.await(1, 2); string(end.Value) != `"at last"` {
			t.Errorf("the call: %+v", end)
		}
		for restarts := range int64(2) {
			r.seq = 2
			r.expect("a retry", r.begin("boom")(), wasSkipped)
			s := r.g.Status()
			if saved, err := os.ReadFile(s.LastSkip.File); string(saved) != "boom" || s.LastSkip.Number != 6 || !slices.Equal(s.Skipped, []uint64{3, 5, 6}) {
				t.Errorf("%v: %+v %+v", err, s.LastSkip, s.Skipped)
			}
			r.close()
			r.open()
			r.expectMachines(5 + restarts) // a replay finds the decisions first
		}
	})
}

func TestRequestsWaitForASkip(t *testing.T) {
	skipping(t, &brittles{startTakes: time.Minute, commandTakes: 10 * time.Millisecond}, nil, func(t *testing.T, r *skipRig) {
		r.must(r.g.OpenSession(t.Context(), service.SessionID{2}, service.SessionOptions{Timeout: 5 * time.Second}))
		r.begin("a")()
		transfers, crashed := len(r.engine.Transferred()), r.begin("boom")
		var reads sync.WaitGroup
		for _, pause := range []time.Duration{5 * time.Millisecond, time.Second} { // while the command is half done, and in the restart
			time.Sleep(pause)
			for _, c := range []service.Consistency{service.Stale, service.FromLeader, service.Linearizable} {
				reads.Go(func() { r.expect(fmt.Sprint("a read ", c), r.read(c), "a") })
			}
		}
		for range 70 {
			time.Sleep(time.Second)
			r.must(r.g.KeepAlive(t.Context(), service.SessionID{2}, 0))
		}
		reads.Wait()
		r.expect("answers", crashed(), wasSkipped)
		if now := len(r.engine.Transferred()); now != transfers {
			t.Errorf("the leader tried to hand over %d times", now-transfers)
		}
	})
}

// The commands that wait fill the leader's queue, and each throws.
func TestThrowsWithoutPauseStarveNobody(t *testing.T) {
	set := func(r *rig) { r.cfg.Queues.Proposals, r.engine.KeepLog = 40, true }
	skipping(t, &brittles{startTakes: time.Second, queryTakes: time.Millisecond}, set, func(t *testing.T, r *skipRig) {
		r.begin("a")()
		synctest.Wait()
		crashed := r.begin(slices.Repeat([]string{"boom"}, 40)...)
		time.Sleep(time.Second / 2)
		r.expect("a read", r.read(service.Stale), "a")
		if s := r.g.Status(); len(s.Skipped) > 2 {
			t.Errorf("the read has waited for %d skips", len(s.Skipped))
		}
		r.expect("answers", slices.Compact(crashed()), wasSkipped)
		r.expectMachines(1 + 40)
		if files, _ := os.ReadDir(filepath.Join(r.cfg.Dir, skippedDir)); len(files) != 16+1 || r.g.Status().Snapshot == 0 {
			t.Errorf("%d files, %+v", len(files), r.g.Status())
		}
	})
}

func TestSnapshotFollowsASkipOnlyIfItPays(t *testing.T) {
	skipping(t, &brittles{startTakes: time.Second, commandTakes: 10 * time.Millisecond}, nil, func(t *testing.T, r *skipRig) {
		for i, commands := range []int{10, 200} {
			for range commands {
				r.begin("a")()
			}
			r.begin("boom")()
			if synctest.Wait(); r.snapshots.Load() != int64(i) {
				t.Errorf("%d snapshots after %d more commands", r.snapshots.Load(), commands)
			}
		}
	})
}

func TestMachineThatCannotTellCostsASecondRestart(t *testing.T) {
	skipping(t, &brittles{untracked: true}, nil, func(t *testing.T, r *skipRig) {
		r.expect("answers", r.begin("a", "boom", "b", "boom")(), "a", wasSkipped, "b", wasSkipped)
		r.expectMachines(1 + 1 + 2)
	})
}

func TestOtherCrashesHalt(t *testing.T) {
	for cause, words := range map[string][]string{"a timer has thrown": {"timer", "a"}, "the disk or the operating system": {"a", "disk"}} {
		skipping(t, &brittles{}, nil, func(t *testing.T, r *skipRig) {
			r.begin(words...)()
			r.expectHalt(2, cause)
		})
	}
	for _, set := range []func(*rig){
		func(r *rig) { r.cfg.SkipsCrashes = nil },
		func(r *rig) { r.cfg.CreatedLevel = level.Skips - 1 },
	} {
		skipping(t, &brittles{}, set, func(t *testing.T, r *skipRig) {
			r.begin("a", "boom")()
			r.expectHalt(2, "panic: no such seat, in replica.(*brittle).handle at crash_skip_test.go:")
			if _, err := r.add(1, service.Session{}); !strings.Contains(fmt.Sprint(err), "'diarchy group on-crash g skip'") {
				t.Error(err)
			}
		})
	}
}

// The sender of "a" has its answer, and then the next machine cannot execute it.
func TestReplayNeverLeadsToASkip(t *testing.T) {
	for _, restart := range []bool{false, true} {
		skipping(t, &brittles{}, nil, func(t *testing.T, r *skipRig) {
			r.begin("a")()
			if r.allergy.Store("a"); restart {
				r.close()
				r.open()
			} else {
				r.begin("boom")()
			}
			r.expectHalt(1, "only at its first execution")
		})
	}
}

func TestLeaderSkipsOnlyWhatItHasProposedInItsTerm(t *testing.T) {
	skipping(t, &brittles{}, nil, func(t *testing.T, r *skipRig) {
		r.foreign("boom")
		r.expectHalt(1, "only the leader that has proposed")
	})
	skipping(t, &brittles{commandTakes: time.Millisecond}, nil, func(t *testing.T, r *skipRig) {
		crashed := r.begin("boom")
		r.engine.Lead(true)
		r.expect("answers", crashed(), string(engine.CodeMaybe))
		r.expectHalt(1, "only the leader that has proposed")
	})
}

func TestLeaderLosesItsTermBeforeItsDecisionIsCommitted(t *testing.T) {
	lose := func(r *skipRig) func() []string {
		crashed := r.begin("once", "b")
		r.allergy.Store("once")
		r.engine.Hold()
		time.Sleep(2 * poison.Patience) // a leader waits for its own decision as long as it takes
		r.allergy.Store("")
		r.engine.Lead(false)
		return crashed
	}
	skipping(t, &brittles{commandTakes: time.Millisecond}, nil, func(t *testing.T, r *skipRig) {
		crashed := lose(r)
		time.Sleep(time.Second)
		r.engine.Release()
		r.expect("answers", crashed(), wasSkipped, "b")
		r.expectMachines(2)
	})
	// The next machine survives the command. But its sender must not hear that, because the decision comes after all.
	skipping(t, &brittles{commandTakes: time.Millisecond}, nil, func(t *testing.T, r *skipRig) {
		r.expect("answers", lose(r)(), string(engine.CodeMaybe), string(engine.CodeMaybe))
		time.Sleep(time.Second)
		r.engine.Release()
		time.Sleep(time.Second)
		r.expect("state", r.read(service.Stale), "b")
	})
}

func TestFollowerWaitsForTheDecision(t *testing.T) {
	eachDurability(t, func(t *testing.T, r *skipRig) {
		r.engine.Lead(false)
		at := r.foreign("a", "boom", "b")
		time.Sleep(poison.Patience / 2)
		r.expect("state", r.read(service.Stale), "a")
		r.engine.Append(threw(2, at+1))
		time.Sleep(gatherFor)
		r.expectMachines(2)
		r.expect("state", r.read(service.Stale), "a", "b")
	})
}

// Only this follower's machine throws, and only once.
func TestFollowerTriesAgainWithoutADecision(t *testing.T) {
	skipping(t, &brittles{}, nil, func(t *testing.T, r *skipRig) {
		r.engine.Lead(false)
		r.allergy.Store("a")
		r.foreign("a")
		time.Sleep(time.Second)
		r.allergy.Store("")
		time.Sleep(2 * poison.Patience)
		r.expectMachines(2)
		r.expect("state", r.read(service.Stale), "a")
	})
}

func TestFollowerUndoesACommandThatItHasSurvived(t *testing.T) {
	eachDurability(t, func(t *testing.T, r *skipRig) {
		r.engine.Lead(false)
		from, at := r.present(), r.foreign("a", "fine here", "b")
		time.Sleep(time.Second)
		r.engine.Append(threw(2, at+1))
		time.Sleep(backoffMin / 2)
		r.expectMachines(2)
		r.expect("state", r.read(service.Stale), "a", "b")
		r.expect("events", r.topics(service.EventQuery{After: from, Prefix: true}), "a", "b")
		r.expect("tail", r.tailUpTo(3), "a", "b")
	})
}

// A durable machine has stored later commands, and after a restart the engine does not know yet that the decision is committed.
func TestRetryOfASkippedCommandNeverHearsThatItHappened(t *testing.T) {
	unexplained := poison.SkippedText("")
	skipping(t, &brittles{durable: true}, nil, func(t *testing.T, r *skipRig) {
		r.begin("boom", "a")()
		r.engine.Lead(false) // a leader would add entries of its own
		r.close()
		r.engine.CommitUnknown, r.seq = true, 0
		log := r.engine.Log
		i := slices.IndexFunc(log, func(e engine.Entry) bool { kind, _ := codec.ControlOf(&e); return kind == codec.ControlDecision })
		last := r.engine.Last
		r.engine.Log, r.engine.Last = log[:i:i], log[i].Position-1
		r.open()
		r.engine.AnnounceAll()
		time.Sleep(time.Second)
		r.engine.Mu.Lock()
		r.engine.CommitEntries(log[i:], last)
		r.engine.Mu.Unlock()
		r.engine.Lead(true)
		r.expect("a retry", r.begin("boom")(), unexplained)
		r.expect("tail", r.tailUpTo(2), "a")
		r.expectMachines(3)
	})
	skipping(t, &brittles{}, func(r *rig) { r.cfg.Limits.SessionResultBytes = 8 }, func(t *testing.T, r *skipRig) {
		r.begin("boom")()
		r.seq = 0
		r.expect("a retry whose answer is gone", r.begin("boom")(), unexplained)
	})
}

// misledBrittle always blames the same command.
type misledBrittle struct{ fsm.Machine }

func (misledBrittle) Executing() (fsm.CrashSource, uint64) { return fsm.InCommand, 99 }

func TestMachineThatBlamesAnotherCommandHalts(t *testing.T) {
	machines := &brittles{startTakes: time.Second}
	skipping(t, machines, func(r *rig) {
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := machines.factory(ctx)
			return misledBrittle{m}, err
		}
	}, func(t *testing.T, r *skipRig) {
		r.begin("boom")
		time.Sleep(2 * time.Minute)
		if m := r.g.Status().Machine; m.Halted == nil {
			t.Errorf("after %d machines: %+v", r.made.Load(), m)
		}
	})
}
