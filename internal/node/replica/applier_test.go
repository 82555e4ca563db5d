package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func value(r service.Receipt) uint64 { return binary.LittleEndian.Uint64(r.Value) }

func TestCommandsAreNumberedFromOneWithoutGaps(t *testing.T) {
	r := newRig(t, nil)
	for i := uint64(1); i <= 20; i++ {
		rec := r.mustAdd(i, service.Session{})
		if rec.Token.Number != i || value(rec) != i*(i+1)/2 {
			t.Fatalf("command %d: %+v", i, rec)
		}
	}
	if got := r.sum(); got != 210 {
		t.Fatalf("sum %d", got)
	}
}

func TestApplicationErrorsAndTooLargeResults(t *testing.T) {
	for created, large := range map[int]string{
		1:                  "result too large (1000 > 100)",
		level.SaysExecuted: "result too large (1000 > 100): the command was executed, but its result is lost",
	} {
		r := newRig(t, func(r *rig) { r.cfg.Limits.ResultBytes, r.cfg.CreatedLevel = 100, created })
		if rec, err := r.g.Propose(t.Context(), service.Command{Data: []byte("no")}); err != nil || rec.Err != "refused" {
			t.Fatalf("%+v %v", rec, err)
		}
		big := service.Command{Data: []byte("big"), Session: service.Session{ID: r.session(1), Seq: 1}}
		for _, isRetry := range []bool{false, true} {
			rec, err := r.g.Propose(t.Context(), big)
			if !errors.Is(err, engine.ErrResultGone) || engine.AsError(err).Index != 2 || !strings.HasSuffix(err.Error(), large) || engine.AsError(err).Duplicate != isRetry {
				t.Fatalf("%+v %v", rec, err)
			}
		}
	}
}

// A control entry of another replica must count as applied, even if no entry follows
// it. Otherwise a read that waits for the entry's position would hang.
func TestControlEntryOfAnotherReplicaIsApplied(t *testing.T) {
	r := newRig(t, nil)
	h := codec.Header{Origin: 1, Ref: 1, Time: 1}
	body := append([]byte{byte(codec.ControlOpenSession)}, make([]byte, 17)...)
	r.engine.Mu.Lock()
	r.engine.Last++
	at := r.engine.Last
	e := engine.Entry{Position: at, Term: 1, Kind: engine.KindControl, Data: entryOf(&h, body)}
	r.engine.Log = append(r.engine.Log, e)
	r.engine.Host.Announce([]engine.Entry{e}, at)
	r.engine.Mu.Unlock()
	if got := r.sum(); got != 0 { // a linearizable read waits for the entry's position
		t.Fatal(got)
	}
}

func TestSessionRetryIsExecutedOnce(t *testing.T) {
	r := newRig(t, nil)
	id := service.SessionID{7}
	if err := r.g.OpenSession(context.Background(), id, service.SessionOptions{}); err != nil {
		t.Fatal(err)
	}
	first := r.mustAdd(5, service.Session{ID: id, Seq: 1})
	again := r.mustAdd(5, service.Session{ID: id, Seq: 1})
	if !again.Duplicate || value(again) != value(first) || again.Token != first.Token {
		t.Fatalf("first %+v again %+v", first, again)
	}
	if got := r.sum(); got != 5 {
		t.Fatalf("executed twice: %d", got)
	}
}

func TestDuplicatesInOneBatch(t *testing.T) {
	r := newRig(t, nil)
	id := service.SessionID{7}
	if err := r.g.OpenSession(context.Background(), id, service.SessionOptions{}); err != nil {
		t.Fatal(err)
	}
	c := service.Command{Data: num(3), Session: service.Session{ID: id, Seq: 1}}
	var mu sync.Mutex
	var got []service.Receipt
	var wg sync.WaitGroup
	wg.Add(3)
	r.g.ProposeAsync(context.Background(), []service.Command{c, c, c}, func(_ int, rec service.Receipt, err error) {
		defer wg.Done()
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			t.Error(err)
		}
		got = append(got, rec)
	})
	wg.Wait()
	dups := 0
	for _, rec := range got {
		if value(rec) != 3 || rec.Token.Number != 1 {
			t.Errorf("%+v", rec)
		}
		if rec.Duplicate {
			dups++
		}
	}
	if dups != 2 || r.sum() != 3 {
		t.Fatalf("%d duplicates, sum %d", dups, r.sum())
	}
}

func TestSessionRefusals(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Limits.Sessions, r.cfg.Limits.SessionWindow = 2, 4 })
	open := func(b byte, o service.SessionOptions) service.SessionID {
		id := service.SessionID{b}
		if err := r.g.OpenSession(context.Background(), id, o); err != nil {
			t.Fatal(err)
		}
		return id
	}
	a, b := open(1, service.SessionOptions{}), open(2, service.SessionOptions{Ordered: true})
	expect := func(s service.Session, want error, happened engine.Happened) {
		t.Helper()
		_, err := r.add(1, s)
		if !errors.Is(err, want) || engine.HappenedOf(err) != happened {
			t.Errorf("%+v: got %v (%v), want %v (%v)", s, err, engine.HappenedOf(err), want, happened)
		}
	}
	r.mustAdd(1, service.Session{ID: a, Seq: 1})
	expect(service.Session{ID: a, Seq: 5}, engine.ErrWindow, engine.No)
	r.mustAdd(1, service.Session{ID: a, Seq: 5, AckedBelow: 2})
	expect(service.Session{ID: a, Seq: 1}, engine.ErrResultGone, engine.Yes)
	expect(service.Session{ID: b, Seq: 2}, engine.ErrOutOfOrder, engine.No)
	r.mustAdd(1, service.Session{ID: b, Seq: 1})
	r.mustAdd(1, service.Session{ID: b, Seq: 2})
	open(3, service.SessionOptions{}) // evicts session a, because session b was used later
	expect(service.Session{ID: a, Seq: 6}, engine.ErrSessionExpired, engine.Maybe)
	r.mustAdd(1, service.Session{ID: b, Seq: 3})
	if got := r.sum(); got != 5 {
		t.Fatalf("sum %d: a refused command was executed", got)
	}
}

func TestSessionResultsOverTheLimitAreDropped(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Limits.SessionResultBytes = 20 })
	id := service.SessionID{9}
	if err := r.g.OpenSession(context.Background(), id, service.SessionOptions{}); err != nil {
		t.Fatal(err)
	}
	for seq := uint64(1); seq <= 3; seq++ { // 8 bytes each: only two answers fit
		r.mustAdd(1, service.Session{ID: id, Seq: seq})
	}
	_, err := r.add(1, service.Session{ID: id, Seq: 1})
	var e *engine.Error
	if !errors.As(err, &e) || e.Code != engine.CodeResultGone || e.Index != 1 || e.Happened != engine.Yes {
		t.Fatalf("%v", err)
	}
	if rec := r.mustAdd(1, service.Session{ID: id, Seq: 3}); !rec.Duplicate || value(rec) != 3 {
		t.Fatalf("%+v", rec)
	}
}

func TestApplierReadsTheLogWhenItsQueueIsFull(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.RingBytes = 300; admitAll(r) })
	entered, unblock := r.shared.block("apply", false)
	const n = 200 // more than the queue holds
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if _, err := r.add(1, service.Session{}); err != nil {
				t.Error(i, err)
			}
		})
	}
	<-entered // the machine hangs
	eventually.True(t, "the log has grown", func() bool { return r.engine.Status().Last >= 3*n })
	unblock()
	wg.Wait()
	if got := r.sum(); got != n {
		t.Fatalf("sum %d of %d", got, n)
	}
}

func TestMachineRestartLosesAndRepeatsNothing(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.dieAt[7], r.shared.dieAt[15] = 1, 2 })
	for i := uint64(1); i <= 20; i++ {
		if rec := r.mustAdd(1, service.Session{}); value(rec) != i || rec.Token.Number != i {
			t.Fatalf("command %d: %+v", i, rec)
		}
		if i == 10 {
			if _, err := r.g.Snapshot(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got, made := r.sum(), r.shared.made; got != 20 || made != 4 {
		t.Fatalf("sum %d, %d machines", got, made)
	}
	if s := r.g.Status().Machine; s.State != "running" || s.Restarts != 3 {
		t.Fatalf("%+v", s)
	}
}

func TestRestartRestoresStateSessionsAndHistory(t *testing.T) {
	r := newRig(t, nil)
	id := service.SessionID{4}
	if err := r.g.OpenSession(context.Background(), id, service.SessionOptions{}); err != nil {
		t.Fatal(err)
	}
	r.mustAdd(1, service.Session{ID: id, Seq: 1})
	if _, err := r.g.Snapshot(context.Background()); err != nil {
		t.Fatal(err)
	}
	before := r.mustAdd(2, service.Session{ID: id, Seq: 2})
	r.close()
	r.open()
	for seq, want := range map[uint64]uint64{1: 1, 2: 3} {
		if rec := r.mustAdd(99, service.Session{ID: id, Seq: seq}); !rec.Duplicate || value(rec) != want || rec.Token.History != before.Token.History {
			t.Fatalf("seq %d: %+v", seq, rec)
		}
	}
	if got := r.sum(); got != 3 {
		t.Fatal(got)
	}
}

func TestSnapshotPolicy(t *testing.T) {
	for _, p := range []SnapshotPolicy{{Entries: 10}, {Bytes: 400}} {
		r := newRig(t, func(r *rig) { r.cfg.Snapshots = p })
		for range 30 {
			r.mustAdd(1, service.Session{})
		}
		for r.g.Status().Snapshot == 0 {
			r.mustAdd(1, service.Session{})
		}
	}
}

func TestDurableMachineReplaysOnlyMissingCommands(t *testing.T) {
	r := newRig(t, func(r *rig) { r.shared.durable = true })
	id := service.SessionID{4}
	if err := r.g.OpenSession(context.Background(), id, service.SessionOptions{}); err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= 5; i++ {
		r.mustAdd(1, service.Session{ID: id, Seq: i})
	}
	r.close()
	r.open()
	rec, err := r.add(1, service.Session{ID: id, Seq: 3})
	if !errors.Is(err, engine.ErrResultGone) {
		t.Fatalf("a retry of a command from before the restart: %+v %v", rec, err)
	}
	if rec := r.mustAdd(1, service.Session{ID: id, Seq: 6}); value(rec) != 6 {
		t.Fatalf("%+v", rec)
	}
	if want := []uint64{1, 2, 3, 4, 5, 6}; !slices.Equal(r.shared.stored.seen, want) {
		t.Fatalf("executed %v", r.shared.stored.seen)
	}
}

func TestHungMachineDoesNotBlockTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir = "" })
		synctest.Wait()
		_, unblock := r.shared.block("apply", false)
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		_, err := r.g.Propose(ctx, service.Command{Data: num(1)})
		if !errors.Is(err, engine.ErrMaybe) {
			t.Fatal(err)
		}
		if s := r.g.Status().Machine; s.State != "slow" {
			t.Fatalf("%+v", s)
		}
		if last := r.engine.Status().Last; last == 0 {
			t.Fatal("the log did not grow")
		}
		unblock()
		synctest.Wait()
		if got := r.sum(); got != 1 {
			t.Fatal(got)
		}
	})
}

func TestTicksOnlyWhenADeadlineIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) {
			r.shared.ticks, r.cfg.Dir = true, ""
			r.shared.due = func(e fsm.Entry) int64 { return e.Time + int64(time.Minute) }
		})
		time.Sleep(5 * time.Second) // the first tick, in which the machine reports its next deadline
		r.mustAdd(1, service.Session{})
		before := r.engine.Status().Last
		time.Sleep(30 * time.Second)
		if now := r.engine.Status().Last; now != before {
			t.Fatalf("a tick although nothing was due: the log grew from %d to %d", before, now)
		}
		time.Sleep(40 * time.Second)
		after := r.engine.Status().Last
		if after != before+3 {
			t.Fatalf("expected one tick at the deadline: the log grew from %d to %d", before, after)
		}
		time.Sleep(time.Hour)
		if now := r.engine.Status().Last; now != after {
			t.Fatalf("a tick after the last deadline: the log grew from %d to %d", after, now)
		}
	})
}

func TestTimeNeverGoesBack(t *testing.T) {
	var mu sync.Mutex
	now := time.Unix(1000, 0)
	r := newRig(t, func(r *rig) {
		r.cfg.Now = func() time.Time { mu.Lock(); defer mu.Unlock(); return now }
	})
	r.mustAdd(1, service.Session{})
	mu.Lock()
	now = time.Unix(-5, 0) // the clock jumps back to before 1970
	mu.Unlock()
	r.mustAdd(1, service.Session{})
	if s := r.g.Status(); !s.Time.Equal(time.Unix(1000, 0)) || s.Warning == "" {
		t.Fatalf("time %v, warning %q", s.Time, s.Warning)
	}
}

func TestReadYourWritesToken(t *testing.T) {
	r := newRig(t, nil)
	rec := r.mustAdd(5, service.Session{})
	a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale, After: rec.Token})
	if err != nil || binary.LittleEndian.Uint64(a.Value) != 5 || a.Token.Number < rec.Token.Number {
		t.Fatalf("%+v %v", a, err)
	}
	rec.Token.History[0] ^= 1
	if _, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale, After: rec.Token}); !errors.Is(err, engine.ErrOtherHistory) {
		t.Fatal(err)
	}
}

func TestFullProposalQueueRefuses(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.Proposals = 8; r.engine.Holding = true })
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var wg sync.WaitGroup
	cs := make([]service.Command, 12)
	for i := range cs {
		cs[i].Data = num(1)
	}
	var mu sync.Mutex
	busy, succeeded := 0, 0
	wg.Add(len(cs))
	r.g.ProposeAsync(ctx, cs, func(_ int, _ service.Receipt, err error) {
		defer wg.Done()
		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, engine.ErrBusy) && engine.HappenedOf(err) == engine.No {
			busy++
		} else if err == nil {
			succeeded++
		} else {
			t.Error(err)
		}
	})
	mu.Lock()
	if busy != 4 {
		t.Errorf("%d refused, want 4", busy)
	}
	mu.Unlock()
	r.engine.Release()
	wg.Wait()
	if succeeded != 8 || r.sum() != 8 {
		t.Fatalf("%d succeeded, sum %d", succeeded, r.sum())
	}
}

func TestProposeErrorsSayWhetherItMayHaveHappened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.engine.Holding = true })
		expired, cancel := context.WithCancel(context.Background())
		cancel()
		if _, err := r.g.Propose(expired, service.Command{Data: num(1)}); !errors.Is(err, engine.ErrDeadline) || engine.HappenedOf(err) != engine.No {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
		defer cancel()
		if _, err := r.g.Propose(ctx, service.Command{Data: num(1)}); !errors.Is(err, engine.ErrMaybe) || engine.HappenedOf(err) != engine.Maybe {
			t.Fatal(err)
		}
		if _, err := r.g.Propose(context.Background(), service.Command{Data: make([]byte, 2<<20)}); !errors.Is(err, engine.ErrTooLarge) || engine.HappenedOf(err) != engine.No {
			t.Fatal(err)
		}
	})
}

// entryOf returns the entry with this header and command.
func entryOf(h *codec.Header, data []byte) []byte {
	return codec.AppendEntry(nil, h.Origin, h.Ref, h.Time, &service.Command{Session: h.Session, Data: data}, h.Session.Owner != codec.OwnerUnknown)
}
