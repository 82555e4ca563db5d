package replica

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
)

func reportsWaiting(_ *rig, m *talker) { m.can.Durable, m.can.Waiting = true, true }

func (r *talkRig) expectEnd(what string, session byte, call uint64, want service.CallEnding) {
	r.t.Helper()
	if end := r.await(session, call); end.How != want {
		r.t.Errorf("%s: %+v, want the ending %d", what, end, want)
	}
}

func TestCallsOfADurableMachineOutliveARestart(t *testing.T) {
	talking(t, reportsWaiting, func(t *testing.T, r *talkRig) {
		r.session(1)
		early, earlyAnswered := r.say(1, "wait").Token.Number, r.say(1, "wait").Token.Number
		r.snapshot()
		r.session(2)
		late, lateAnswered := r.say(2, "wait").Token.Number, r.say(1, "wait").Token.Number
		r.say(0, "answer", earlyAnswered)
		r.say(0, "answer", lateAnswered)
		for range 2 {
			r.restart()
			synctest.Wait()
			r.expectEnd("a call in the snapshot", 1, early, 0)
			r.expectEnd("a call after the snapshot", 2, late, 0)
			r.expectEnd("the same, for another session", 1, late, service.Unknown)
			r.expectEnd("an answered call in the snapshot", 1, earlyAnswered, service.Unknown)
			r.expectEnd("an answered call after the snapshot", 1, lateAnswered, service.Unknown)
		}
		r.say(0, "answer", early)
		r.expectEnd("answered after the restart", 1, early, service.Answered)
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{2}, 0))
		r.expectEnd("with its session closed after the restart", 2, late, service.SessionEnded)
	})
}

func TestAReplayedGiveUpDoesNotHideAnAnswer(t *testing.T) {
	talking(t, reportsWaiting, func(t *testing.T, r *talkRig) {
		r.session(1)
		call := r.say(1, "wait").Token.Number
		r.snapshot()
		r.say(0, "answer", call)
		r.must(r.g.a.calls.Replace(nil)) // or the leader would know better than to propose the give-up
		_, err := r.g.GiveUp(t.Context(), service.Calls{Session: service.SessionID{1}, Numbers: []uint64{call}})
		r.must(err)
		r.restart()
		r.expectEnd("the call", 1, call, service.Unknown)
	})
}

func TestCallsOutliveADeathBetweenCommitAndAnswer(t *testing.T) {
	talking(t, reportsWaiting, func(t *testing.T, r *talkRig) {
		dieLate := func() {
			r.m.mu.Lock()
			defer r.m.mu.Unlock()
			r.m.diesLate = true
		}
		r.session(1)
		answered := r.say(1, "wait").Token.Number
		dieLate()
		got := r.say(1, "wait")
		if got.Err != fsm.Later {
			t.Fatalf("its sender got %+v", got)
		}
		dieLate()
		if _, err := r.g.Propose(t.Context(), service.Command{Data: []byte("answer 1")}); !errors.Is(err, engine.ErrResultGone) {
			t.Errorf("the command whose result was lost: %v", err)
		}
		r.expectEnd("the call whose answer was lost", 1, answered, service.Unknown)
		r.expectEnd("the call whose beginning was not seen", 1, got.Token.Number, 0)
	})
}

func TestARetryOfACallGoesOnWaitingAfterARestart(t *testing.T) {
	talking(t, reportsWaiting, func(t *testing.T, r *talkRig) {
		id := r.session(1)
		send := func(seq uint64, command string) (service.Receipt, error) {
			return r.g.Propose(context.Background(), service.Command{Data: []byte(command), Session: service.Session{ID: id, Seq: seq}})
		}
		first, err := send(1, "wait")
		r.must(err)
		_, err = send(2, "who")
		r.must(err)
		r.restart()
		if again, err := send(1, "wait"); err != nil || again.Err != fsm.Later || again.Token != first.Token {
			t.Errorf("the retry of a call: %+v, %v", again, err)
		}
		if _, err := send(2, "who"); !errors.Is(err, engine.ErrResultGone) {
			t.Errorf("the retry of another command: %v", err)
		}
	})
}

func TestDurableMachineLoadsOnlyASnapshotThatItLacks(t *testing.T) {
	r, all := onDiskVersions(t)
	file := func() string {
		found, _ := filepath.Glob(filepath.Join(r.cfg.Dir, instance.MachinePrefix+"*", "state"))
		return found[0]
	}
	save := func() []byte {
		b, err := os.ReadFile(file())
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	restartWith := func(what string, data []byte, sum uint64, restores int64) {
		t.Helper()
		r.close()
		if err := os.WriteFile(file(), data, 0o600); err != nil {
			t.Fatal(err)
		}
		all.restored.Store(0)
		r.open()
		if got := r.sum(); got != sum || all.restored.Load() != restores {
			t.Errorf("%s: the sum is %d after %d restores, want %d after %d", what, got, all.restored.Load(), sum, restores)
		}
	}
	r.mustAdd(1, service.Session{})
	one := save()
	r.mustAdd(2, service.Session{})
	for id := range byte(2) {
		r.session(1 + id) // an entry that does not reach the machine
		r.snapshot()
		restartWith("an idle group", save(), 3, 0)
	}
	three := save()
	r.mustAdd(4, service.Session{})
	restartWith("a power cut that has lost what followed the snapshot", three, 7, 0)
	restartWith("a power cut that has lost more", one, 7, 1)
	r.snapshot()
	restartWith("a power cut back to an earlier lull", three, 7, 1)
}

func TestRebuildReplacesFilesThatAMachineCannotOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy, _ := onDiskVersions(t)
		r, all := onDiskVersions(t)
		for _, each := range []*rig{healthy, r} {
			each.mustAdd(1, service.Session{})
		}
		found, _ := filepath.Glob(filepath.Join(r.cfg.Dir, instance.MachinePrefix+"*", "state"))
		if err := os.WriteFile(found[0], []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		all.dieOnce.Store(2)
		healthy.mustAdd(2, service.Session{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = r.g.Propose(ctx, service.Command{Data: num(2)}) // it is committed, but not executed
		r.until("the machine cannot open its file", func() bool { return strings.Contains(r.g.Status().Machine.Err, "open machine") })

		err := r.g.TakeState(t.Context(), func(ctx context.Context, w io.Writer) error {
			_, err := healthy.g.BackupHere(ctx, w)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := r.sum(); got != 3 {
			t.Errorf("the sum is %d", got)
		}
		r.expectMachineDirs("machine-0-")
	})
}
