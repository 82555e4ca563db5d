package replica

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/testkit/fakeengine"
)

// The caller of a control entry must get its answer, even if the next command in the
// same batch kills the machine.
func TestControlEntryIsAnsweredBeforeTheNextCommand(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.dieAt[1] = 1 })
	r.engine.Hold()
	opened := make(chan error, 1)
	go func() {
		ctx, cancel := waitContext()
		defer cancel()
		opened <- r.g.OpenSession(ctx, service.SessionID{1}, service.SessionOptions{})
	}()
	r.until("the engine holds the session's entry", func() bool { return r.engine.HeldCount() == 1 })
	added := make(chan error, 1)
	go func() {
		_, err := r.add(1, service.Session{ID: service.SessionID{1}, Seq: 1})
		added <- err
	}()
	r.until("the engine holds the command", func() bool { return r.engine.HeldCount() == 2 })
	r.engine.Release()
	finishes(t, "OpenSession", func() {
		if err := <-opened; err != nil {
			t.Error(err)
		}
	})
	if err := <-added; err != nil {
		t.Error(err)
	}
}

// payloadOf returns the snapshot payload of another replica that has executed the given
// number of commands.
func payloadOf(t *testing.T, commands int) []byte {
	o := newRig(t, nil)
	for range commands {
		o.mustAdd(1, service.Session{})
	}
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := o.g.Snapshot(ctx); err != nil {
		t.Fatal(err)
	}
	return o.engine.Snap
}

// A snapshot from another replica contains committed commands that this replica has not
// executed. Their callers must get an error, because this replica never learns the
// results.
func TestInstalledSnapshotAnswersPendingCallers(t *testing.T) {
	payload := payloadOf(t, 50)
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	entered, unblock := r.shared.block("apply", false)
	var wg sync.WaitGroup
	var mu sync.Mutex
	errs := map[bool]int{}
	wg.Add(3)
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(_ int, _ service.Receipt, err error) {
		if err != nil {
			t.Errorf("the command that was executed: %v", err)
		}
		wg.Done()
	})
	<-entered
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}, {Data: num(1)}}, func(_ int, _ service.Receipt, err error) {
		mu.Lock()
		errs[errors.Is(err, engine.ErrMaybe)]++
		mu.Unlock()
		wg.Done()
	})
	r.engine.Install(1000, payload)
	unblock()
	finishes(t, "a proposal", wg.Wait)
	if errs[true] != 2 {
		t.Fatal(errs)
	}
	if got := r.sum(); got != 50 {
		t.Fatal(got)
	}
	if n := r.g.a.pending.Len(); n != 0 {
		t.Fatalf("%d commands are still pending", n)
	}
}

// Commands that are proposed while a replica starts from its own snapshot must not fail.
func TestCommandsProposedDuringStart(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Snapshot(ctx); err != nil {
		t.Fatal(err)
	}
	r.close()
	entered, unblock := r.shared.block("open", false)
	r.open()
	<-entered
	done := make(chan error, 1)
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(_ int, _ service.Receipt, err error) { done <- err })
	unblock()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// After a restart the engine may not know all committed entries yet. The state of a
// durable machine is then newer than the engine's commit position. A snapshot of that
// state would get a wrong position, so none may be taken.
func TestNoSnapshotWhileTheMachineIsAheadOfTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.shared.durable = true })
		for range 5 {
			r.mustAdd(1, service.Session{})
		}
		r.close()
		r.engine.CommitUnknown = true
		r.open()
		r.until("the machine is open", func() bool { made, _ := r.shared.machines(); return made == 2 && r.g.Status().Machine.Name != "" })
		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		defer cancel()
		if rep, err := r.g.Snapshot(ctx); err == nil {
			t.Errorf("a snapshot of command %d, but the machine has executed command 5", rep.Number)
		}
		if a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale}); err == nil {
			t.Errorf("a read was answered at command %d", a.Token.Number)
		}
		r.engine.AnnounceAll()
		if rec := r.mustAdd(1, service.Session{}); value(rec) != 6 || rec.Token.Number != 6 {
			t.Errorf("%+v", rec)
		}
		if want := []uint64{1, 2, 3, 4, 5, 6}; !slices.Equal(r.shared.stored.seen, want) {
			t.Errorf("executed %v", r.shared.stored.seen)
		}
	})
}

// A durable machine must not get the same tick or restore again after a restart. The
// positions that it is told to store must never decrease.
func TestDurableMachineGetsNoTickOrRestoreTwice(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.durable, r.shared.ticks = true, true })
	r.mustAdd(1, service.Session{})
	var archive bytes.Buffer
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Backup(ctx, &archive); err != nil {
		t.Fatal(err)
	}
	r.mustAdd(10, service.Session{})
	hash, _, err := r.g.StageRestore(ctx, bytes.NewReader(archive.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.restore(ctx, hash); err != nil {
		t.Fatal(err)
	}
	if _, err := r.g.proposer.control(ctx, []byte{byte(codec.ControlTick)}); err != nil {
		t.Fatal(err)
	}
	rec := r.mustAdd(100, service.Session{})
	if value(rec) != 101 || rec.Token.Number != 3 {
		t.Fatalf("%+v", rec)
	}
	r.close()
	ticks := slices.Clone(r.shared.ticked)
	r.open()
	again := r.mustAdd(1000, service.Session{})
	if value(again) != 1101 || again.Token.Number != 4 || again.Token.History != rec.Token.History {
		t.Errorf("%+v", again)
	}
	r.shared.mu.Lock()
	defer r.shared.mu.Unlock()
	for _, at := range r.shared.ticked[len(ticks):] { // a new leader may have proposed another tick
		if slices.Contains(ticks, at) {
			t.Errorf("the machine got the tick at %d before the restart and after it", at)
		}
	}
	if !slices.IsSorted(r.shared.hosts) {
		t.Errorf("told to store %v", r.shared.hosts)
	}
	if want := []uint64{3, 4}; !slices.Equal(r.shared.stored.seen, want) {
		t.Errorf("executed since the restore: %v", r.shared.stored.seen)
	}
}

// A durable machine must not execute its last command again after a restart, even if the
// log continues with entries of the engine itself.
func TestDurableMachineDoesNotRepeatItsLastCommand(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.durable = true })
	r.mustAdd(1, service.Session{})
	r.engine.Append(engine.Entry{Kind: engine.KindCommand, Data: entryOf(&codec.Header{}, num(2))})
	r.until("command 2 is executed", func() bool { return r.g.Status().Number == 2 })
	r.engine.Mu.Lock()
	r.engine.CommitEntries(nil, r.engine.Last+1)
	r.engine.Mu.Unlock()
	r.close()
	r.open()
	r.until("the replica has restarted", func() bool { return r.g.Status().Number == 2 })
	r.mustAdd(3, service.Session{})
	if want := []uint64{1, 2, 3}; !slices.Equal(r.shared.stored.seen, want) {
		t.Errorf("executed %v", r.shared.stored.seen)
	}
}

// If a durable machine holds the data of another group, and no snapshot can replace that
// data, the machine must not run.
func TestDurableMachineOfAnotherGroupIsRefused(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.durable = true })
	r.mustAdd(1, service.Session{})
	r.close()
	r.engine = &fakeengine.Engine{}
	r.cfg.Engine, r.cfg.Identity.ID, r.cfg.Dir = r.engine.Driver(), engine.UUID{2}, t.TempDir()
	r.open()
	r.until("refused", func() bool { return r.g.Status().Machine.State == "down" })
	if err := r.g.Status().Machine.Err; err == "" {
		t.Error("no reason given")
	}
	if _, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale}); !errors.Is(err, engine.ErrMachineDown) {
		t.Error(err)
	}
}

func TestResultLostWithTheMachine(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.durable = true })
	r.mustAdd(1, service.Session{})
	entered, unblock := r.shared.block("apply", false)
	done := make(chan error, 1)
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(_ int, _ service.Receipt, err error) { done <- err })
	<-entered
	// The machine's process executes the command, and dies before it answers.
	r.shared.mu.Lock()
	r.shared.stored = &sumMachine{sum: 2, seen: []uint64{1, 2}}
	r.shared.host = codec.HostRecord{At: r.engine.Status().Last, Number: 2, Group: r.g.cfg.Identity.ID}.Encode()
	r.shared.dieAt[2] = 1
	r.shared.mu.Unlock()
	unblock()
	var e *engine.Error
	if err := <-done; !errors.As(err, &e) || e.Code != engine.CodeResultGone || e.Happened != engine.Yes || e.Index != 2 {
		t.Fatalf("%v", err)
	}
	if got := r.sum(); got != 2 {
		t.Fatal(got)
	}
}

// Two replicas may divide the same log into different batches. So the time of a batch may
// depend only on its commands.
func TestBatchHasTheTimeOfItsLastCommand(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	entry := func(at int64, s service.Session) engine.Entry {
		h := codec.Header{Origin: 1, Time: at, Session: s}
		return engine.Entry{Kind: engine.KindCommand, Data: entryOf(&h, num(1))}
	}
	far := time.Now().Add(time.Hour).UnixNano()
	// The second command is refused, because its session is not open.
	r.engine.Append(entry(far, service.Session{}), entry(far+5, service.Session{ID: service.SessionID{9}, Seq: 1}))
	if got := r.sum(); got != 2 {
		t.Fatal(got)
	}
	if s := r.g.Status(); s.Time.UnixNano() != far+5 {
		t.Errorf("the group's time is %v", s.Time)
	}
	r.shared.mu.Lock()
	defer r.shared.mu.Unlock()
	for _, b := range r.shared.batches {
		if last := b.Entries[len(b.Entries)-1]; b.Time != last.Time {
			t.Errorf("a batch has the time %d, and its last command %d", b.Time, last.Time)
		}
	}
}

// A machine that is lost soon after each start must be restarted at growing intervals.
func TestMachineRestartsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) {
			r.cfg.Dir = ""
			r.shared.lost = make(chan struct{})
			close(r.shared.lost)
		})
		time.Sleep(10 * time.Minute)
		made, _ := r.shared.machines()
		if made < 10 || made > 80 {
			t.Errorf("%d machines in ten minutes", made)
		}
		r.shared.mu.Lock()
		r.shared.lost = nil
		r.shared.mu.Unlock()
		time.Sleep(10 * time.Minute) // the machine runs long enough to count as healthy
		before, _ := r.shared.machines()
		r.shared.mu.Lock()
		r.shared.dieAt[1] = 1
		r.shared.mu.Unlock()
		begin := time.Now()
		r.mustAdd(1, service.Session{})
		if took := time.Since(begin); took > time.Second {
			t.Errorf("the restart after a long run took %s", took)
		}
		if after, _ := r.shared.machines(); after != before+1 {
			t.Errorf("%d machines, then %d", before, after)
		}
	})
}

// A newer version may write entries that this version does not know. This replica must
// not skip them, because its state would differ from the other replicas'.
func TestUnknownEntryStopsTheMachine(t *testing.T) {
	h := codec.Header{Origin: 1, Time: 1}
	for what, e := range map[string]engine.Entry{
		"format":    {Kind: engine.KindCommand, Data: []byte{0x0f, 1, 2}},
		"control":   {Kind: engine.KindControl, Data: entryOf(&h, []byte{99})},
		"malformed": {Kind: engine.KindControl, Data: entryOf(&h, []byte{byte(codec.ControlRestore), 1})},
		"empty":     {Kind: engine.KindControl, Data: entryOf(&h, nil)},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				r.mustAdd(1, service.Session{})
				r.engine.Append(e)
				r.until("the machine is down", func() bool { return r.g.Status().Machine.State == "down" })
				ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
				defer cancel()
				if _, err := r.g.Propose(ctx, service.Command{Data: num(1)}); !errors.Is(err, engine.ErrMaybe) {
					t.Errorf("%v", err)
				}
				if s := r.g.Status(); s.Commit <= 4 || s.Number != 1 {
					t.Errorf("%+v", s)
				}
			})
		})
	}
}

func TestTailAfterAnInstalledSnapshot(t *testing.T) {
	payload := payloadOf(t, 50)
	r := newRig(t, nil)
	for range 10 {
		r.mustAdd(1, service.Session{})
	}
	r.engine.Install(1000, payload)
	r.sum()
	r.mustAdd(1, service.Session{})
	for from, want := range map[uint64]engine.Code{5: engine.CodeCompacted, 11: engine.CodeCompacted, 50: engine.CodeCompacted, 51: ""} {
		var got uint64
		ctx, cancel := waitContext()
		stop := errors.New("enough")
		err := r.g.TailFrom(ctx, service.Token{Number: from}, func(e service.TailEntry) error { got = e.Number; return stop })
		cancel()
		if want == "" {
			if got != 51 {
				t.Errorf("from %d: %d, %v", from, got, err)
			}
			continue
		}
		var e *engine.Error
		if !errors.As(err, &e) || e.Code != want || e.Index != 51 {
			t.Errorf("from %d: %d, %v", from, got, err)
		}
	}
}

// A caller may overwrite the result it received. A retry must still get the original.
func TestCallersMayOverwriteResults(t *testing.T) {
	r := newRig(t, nil)
	id := r.session(1)
	for range 2 {
		rec := r.mustAdd(7, service.Session{ID: id, Seq: 1})
		if value(rec) != 7 {
			t.Fatalf("%v", rec.Value)
		}
		clear(rec.Value)
	}
	if rec := r.mustAdd(7, service.Session{ID: id, Seq: 1}); value(rec) != 7 {
		t.Fatalf("%v", rec.Value)
	}
}

func TestStatusShowsRestoreProgress(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Snapshot(ctx); err != nil {
		t.Fatal(err)
	}
	r.close()
	entered, unblock := r.shared.block("restore", false)
	r.open()
	<-entered
	if m := r.g.Status().Machine; m.State != "starting" || !strings.Contains(m.Err, "restoring its snapshot: 0.0 MB") {
		t.Errorf("%+v", m)
	}
	unblock()
	r.until("running", func() bool { return r.g.Status().Machine.State == "running" })
	if m := r.g.Status().Machine; m.Err != "" {
		t.Errorf("%+v", m)
	}
}
