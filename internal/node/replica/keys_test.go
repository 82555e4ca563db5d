package replica

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultstore"
)

func keyed(key string, data []byte) service.Command {
	return service.Command{Data: data, Key: service.IdempotencyKey{Name: key}}
}

func withKeys(r *rig) { r.cfg.ClusterLevel = func() int { return level.IdempotencyKeys } }

func (r *rig) expectResult(c service.Command, value []byte, isDuplicate bool) {
	r.t.Helper()
	if got, err := r.g.Propose(r.t.Context(), c); err != nil || !bytes.Equal(got.Value, value) || got.Duplicate != isDuplicate {
		r.t.Fatalf("key %q: %+v, %v; want %v, duplicate %v", c.Key.Name, got, err, value, isDuplicate)
	}
}

func (r *rig) expectError(c service.Command, want error) {
	r.t.Helper()
	if got, err := r.g.Propose(r.t.Context(), c); !errors.Is(err, want) {
		r.t.Fatalf("key %q: %+v, %v; want %v", c.Key.Name, got, err, want)
	}
}

func TestKeysAreReplicatedState(t *testing.T) {
	r := newRig(t, withKeys)
	first, later, foreign := keyed("a", num(1)), keyed("b", num(4)), keyed("a", num(1))
	foreign.Key.Owner = 7
	r.expectResult(first, num(1), false)
	r.expectResult(foreign, num(2), false)
	r.expectError(keyed("a", num(2)), engine.ErrKeyReused)
	var archive bytes.Buffer
	_, err := r.g.Backup(t.Context(), &archive)
	r.must(err)
	r.expectResult(later, num(6), false)
	for _, change := range []func(){r.restart, r.snapshot, r.restart} {
		change()
		r.expectResult(first, num(1), true)
		r.expectResult(later, num(6), true)
	}
	r.must(r.restore(t.Context(), r.stagedFrom(archive.Bytes())))
	r.expectResult(first, num(1), true)
	r.expectResult(later, num(6), false)
}

func TestQuotesAreNoPartOfAKey(t *testing.T) {
	var cluster atomic.Int32
	cluster.Store(level.QuotedKeys - 1)
	r := newRig(t, func(r *rig) { r.cfg.ClusterLevel = func() int { return int(cluster.Load()) } })
	early := keyed(`"early"`, num(1))
	r.expectResult(early, num(1), false)
	r.expectResult(keyed("early", num(1)), num(2), false) // as a leader of the previous release decides

	cluster.Store(level.QuotedKeys)
	r.must(r.g.proposer.followLevel(t.Context()))
	r.expectResult(keyed(`"a"`, num(1)), num(3), false)
	r.expectResult(keyed(`b"\`, num(1)), num(4), false)
	for _, change := range []func(){r.snapshot, r.restart} {
		change()
		r.expectResult(early, num(1), true)
		r.expectResult(keyed("a", num(1)), num(3), true)
		r.expectResult(keyed(`"a"`, num(1)), num(3), true)
		r.expectResult(keyed(`"b\"\\"`, num(1)), num(4), true)
	}
}

func TestQuotedKeyWaitsWhileTheLevelRises(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.CreatedLevel = level.QuotedKeys - 1 })
	cfg := r.cfg
	cfg.ClusterLevel = func() int { return level.QuotedKeys }
	// A proposer of its own, so that the replica's leader does not raise the level.
	p := &proposer{member: &member{shared: &shared{cfg: &cfg}, consensus: r.g.proposer.consensus}, leaderLoop: &r.g.leaderLoop}
	refused := map[int]error{}
	p.unquoteKeys([]service.Command{keyed("a", nil), keyed(`"a"`, nil)}, refused)
	if refused[0] != nil || !errors.Is(refused[1], engine.ErrBusy) {
		t.Errorf("refused: %v", refused)
	}
}

func (r *rig) expectReused(key string, number uint64, fate string) {
	r.t.Helper()
	_, err := r.g.Propose(r.t.Context(), keyed(key, []byte("other bytes")))
	e, _ := errors.AsType[*engine.Error](err)
	if !errors.Is(err, engine.ErrKeyReused) || e.Happened != engine.No || e.Duplicate || e.Index != number || !strings.Contains(e.Message, fate) {
		r.t.Fatalf("key %q: %#v; want the number %d, and %q", key, err, number, fate)
	}
}

func TestReusedKeyTellsWhatBecameOfItsCommand(t *testing.T) {
	r := newQuotaRig(t, level.IdempotencyKeys, 1000)
	r.commitAll([]service.Command{keyed("won", kv.CAS("k", 0, nil, 0)), keyed("lost", kv.CAS("k", 0, nil, 0))}, func(int, service.Receipt) {})
	for _, change := range []func(){r.snapshot, r.restart} {
		change()
		r.expectReused("won", 1, "was executed, as number 1. ")
		r.expectReused("lost", 2, "was executed, as number 2, and the state machine rejected it")
	}
}

func TestKeyNeedsItsLevelAndItsRoom(t *testing.T) {
	newRig(t, func(r *rig) { r.cfg.CreatedLevel = level.IdempotencyKeys - 1 }).expectError(keyed("a", num(1)), engine.ErrUnsupported)
	newRig(t, func(r *rig) { withKeys(r); r.cfg.Limits.CommandBytes = 35 }).expectError(keyed("a", num(1)), engine.ErrTooLarge)
}

func TestOverQuotaLeavesAKeyFreeWithinABatch(t *testing.T) {
	r := newQuotaRig(t, level.IdempotencyKeys, 1000)
	r.fits(900)
	put, got := keyed("a", kv.Put("other", make([]byte, 500), 0)), make([]string, 4)
	r.commitAll([]service.Command{put, {Data: kv.Delete("k")}, put, put}, func(i int, r service.Receipt) {
		got[i] = fmt.Sprint(r.Token.Number, fsm.IsOverQuota(r.Err), r.Duplicate)
	})
	if want := "[2 true false 3 false false 4 false false 4 false true]"; fmt.Sprint(got) != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestRepeatsKeepAnOrderedSessionGoing(t *testing.T) {
	r, id := newRig(t, withKeys), service.SessionID{1}
	r.must(r.g.OpenSession(t.Context(), id, service.SessionOptions{Ordered: true}))
	inSession := func(seq uint64, key string, n uint64) service.Command {
		c := keyed(key, num(n))
		c.Session = service.Session{ID: id, Seq: seq}
		return c
	}
	r.expectResult(keyed("a", num(1)), num(1), false)
	r.expectError(inSession(3, "b", 2), engine.ErrOutOfOrder)
	for _, isRetry := range []bool{false, true} {
		r.expectResult(inSession(1, "a", 1), num(1), true)
		r.expectError(inSession(2, "a", 9), engine.ErrKeyReused)
		r.expectResult(inSession(3, "b", 2), num(3), isRetry)
	}
	r.expectError(inSession(3, "of a copied process", 2), engine.ErrSessionExpired)
}

func TestRetryInASessionOutlastsItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := newRig(t, func(r *rig) { r.cfg.CreatedLevel, r.cfg.Limits.KeySeconds = level.IdempotencyKeys, 1 }), keyed("a", num(1))
		c.Session = service.Session{ID: r.session(1), Seq: 1}
		r.expectResult(c, num(1), false)
		r.snapshot()
		r.restart()
		time.Sleep(2 * time.Second)
		r.expectResult(c, num(1), true)
	})
}

func TestFullTableRejectsOnlyNewKeysUntilSomeExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { withKeys(r); r.cfg.Limits.Keys, r.cfg.Limits.KeySeconds = 2, 100 })
		r.expectResult(keyed("a", num(1)), num(1), false)
		time.Sleep(99 * time.Second)
		r.expectResult(keyed("b", num(1)), num(2), false)
		r.expectError(keyed("c", num(1)), engine.ErrTooManyKeys)
		r.expectResult(keyed("a", num(1)), num(1), true)
		r.expectResult(service.Command{Data: num(1)}, num(3), false)
		time.Sleep(10 * time.Second)
		r.expectResult(keyed("a", num(1)), num(4), false)
		r.expectResult(keyed("b", num(1)), num(2), true)
		time.Sleep(3 * time.Minute)
		if u := r.g.Usage(); u.Keys != 0 {
			t.Errorf("a quiet group: %+v", u)
		}
	})
}

func TestKeysOutlastAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.CreatedLevel, r.cfg.Limits.KeySeconds = level.IdempotencyKeys, 200 })
		c := keyed("a", num(1))
		r.expectResult(c, num(1), false)
		var archive bytes.Buffer
		_, err := r.g.Backup(t.Context(), &archive)
		r.must(err)
		r.close()
		time.Sleep(24 * time.Hour)
		r.open()
		r.expectResult(c, num(1), true)
		time.Sleep(170 * time.Second)
		r.restart()
		r.expectResult(c, num(1), true)
		time.Sleep(40 * time.Second)
		r.expectResult(c, num(2), false)
		r.must(r.restore(t.Context(), r.stagedFrom(archive.Bytes())))
		r.expectResult(c, num(1), true)
	})
}

func TestKeysOutlastAGapWithinABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		r := newRig(t, func(r *rig) {
			r.cfg.CreatedLevel = level.IdempotencyKeys
			r.cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		r.expectResult(keyed("a", num(1)), num(1), false)
		synctest.Wait()
		ahead.Store(int64(24 * time.Hour))
		r.expectResult(keyed("b", num(1)), num(2), false)
		r.restart() // the replay gets both commands at once
		r.expectResult(keyed("a", num(1)), num(1), true)
	})
}

func TestRepeatOfACallTellsHowFarItIs(t *testing.T) {
	talking(t, func(r *rig, _ *talker) { withKeys(r) }, func(t *testing.T, r *talkRig) {
		answered, abandoned, id := keyed("a", []byte("wait")), keyed("b", []byte("wait")), r.session(1)
		for i, c := range []service.Command{answered, abandoned, answered} {
			c.Session = service.Session{ID: id, Seq: uint64(1 + i%2)}
			if got, err := r.g.Propose(t.Context(), c); err != nil || !got.Later() {
				t.Fatal(got, err)
			}
		}
		r.expectError(answered, engine.ErrWaiting)
		r.say(0, "answer 1 yes")
		r.must(r.g.CloseSessionAs(t.Context(), id, 0))
		r.expectResult(answered, []byte("yes"), true)
		r.expectError(abandoned, engine.ErrGivenUp)
		r.restoreOwnBackup()
		r.expectError(answered, engine.ErrResultGone) // the call with its number may be another one
	})
}

func TestRepeatOfASkippedCommandCrashesNothing(t *testing.T) {
	skipping(t, &brittles{}, withKeys, func(t *testing.T, r *skipRig) {
		for _, isDuplicate := range []bool{false, true} {
			if got, err := r.g.Propose(t.Context(), keyed("a", []byte("boom"))); err != nil || !fsm.IsSkipped(got.Err) || got.Duplicate != isDuplicate {
				t.Fatal(got, err)
			}
		}
		r.expectReused("a", 1, "was skipped, as number 1")
		r.expectMachines(2)
	})
}

func TestDroppedResultStillTellsTheOutcome(t *testing.T) {
	for outcome, want := range map[keys.Outcome]string{keys.Succeeded: "true false false", keys.Rejected: "false true false", keys.Skipped: "false true true"} {
		r, err := new(applier).answerFrom(&keys.Record{Result: keys.Result{Outcome: outcome, IsDropped: true}})
		if fmt.Sprint(errors.Is(err, engine.ErrResultGone), r.Err != "", fsm.IsSkipped(r.Err)) != want {
			t.Errorf("outcome %d: %+v, %v", outcome, r, err)
		}
	}
}

func TestDurableMachineReplaysOnlyForLostResults(t *testing.T) {
	r, all := onDiskVersions(t)
	r.close()
	withKeys(r)
	r.open()
	sum := uint64(0)
	for _, c := range []struct {
		takesSnapshot, losesResults bool
		restores                    int64
	}{{false, false, 0}, {false, true, 0}, {true, false, 0}, {false, true, 1}, {false, false, 0}} {
		if c.takesSnapshot {
			r.snapshot()
		}
		sum++
		r.expectResult(keyed(fmt.Sprint(sum), num(1)), num(sum), false)
		r.close()
		if c.losesResults {
			r.must(os.RemoveAll(filepath.Join(r.cfg.Dir, resultstore.ResultsDir)))
		}
		all.restored.Store(0)
		r.open()
		for n := uint64(1); n <= sum; n++ {
			r.expectResult(keyed(fmt.Sprint(n), num(1)), num(n), true)
		}
		if r.sum() != sum || all.restored.Load() != c.restores {
			t.Fatalf("%+v: the sum is %d after %d restores", c, r.sum(), all.restored.Load())
		}
	}
}

func TestUnloadableSnapshotCostsOnlyTheLostResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := onDiskVersions(t)
		cannotLoad := r.addLimits()
		r.expectResult(keyed("a", nil), num(100), false)
		r.snapshot()
		r.expectResult(keyed("b", nil), num(200), false)
		r.close()
		r.must(os.RemoveAll(filepath.Join(r.cfg.Dir, resultstore.ResultsDir)))
		cannotLoad.Store(true)
		r.open()
		r.expectError(keyed("b", nil), engine.ErrResultGone)
		r.expectResult(keyed("a", nil), num(100), true)
		r.expectResult(keyed("c", nil), num(300), false)
	})
}
