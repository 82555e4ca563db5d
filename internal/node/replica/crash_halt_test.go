package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/storage"
)

const always = 1 << 30 // a number of times that no test reaches

// commitTogether commits the commands 1, 10, 100, … in one announcement. The returned
// function waits for all answers and returns their errors.
func (r *rig) commitTogether(n int, s service.SessionID) func() []error {
	r.engine.Hold()
	errs := make([]error, n)
	var wg sync.WaitGroup
	cs := make([]service.Command, n)
	for i, x := 0, uint64(1); i < n; i, x = i+1, 10*x {
		cs[i] = service.Command{Data: num(x), Session: service.Session{ID: s, Seq: uint64(i + 1)}}
	}
	wg.Add(n)
	r.g.ProposeAsync(context.Background(), cs, func(i int, _ service.Receipt, err error) {
		errs[i] = err
		wg.Done()
	})
	r.engine.Release()
	return func() []error { wg.Wait(); return errs }
}

func (r *rig) staleSum() uint64 {
	r.t.Helper()
	a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale})
	if err != nil {
		r.t.Fatal(err)
	}
	return binary.LittleEndian.Uint64(a.Value)
}

// newHalted returns a replica that is halted, because its machine dies on the third of five
// commands. It also returns the commands' errors. The test must run in a synctest bubble.
func newHalted(t *testing.T, set func(*rig)) (*rig, []error) {
	t.Helper()
	r := newRig(t, func(r *rig) {
		r.shared.dieAt[3] = always
		if set != nil {
			set(r)
		}
	})
	errs := r.commitTogether(5, r.session(1))()
	synctest.Wait()
	if h := r.g.Status().Machine; h.State != "halted" || h.Halted == nil || h.Halted.Number != 3 || h.Halted.Bytes != 8 {
		t.Fatalf("%+v %+v", h, h.Halted)
	}
	return r, errs
}

func TestPoisonCommandHaltsTheMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, errs := newHalted(t, nil)
		for i, err := range errs {
			if i < 2 && err != nil || i >= 2 && !errors.Is(err, engine.ErrMaybe) {
				t.Errorf("command %d: %v", i+1, err)
			}
		}
		if saved, err := os.ReadFile(r.g.Status().Machine.Halted.File); err != nil || !bytes.Equal(saved, num(100)) {
			t.Errorf("saved %x %v", saved, err)
		}
		made, _ := r.shared.machines()
		time.Sleep(time.Hour)
		if now, _ := r.shared.machines(); now != made || made != 1+1+poison.Deaths {
			t.Errorf("%d machines, an hour later %d", made, now)
		}
		if got := r.staleSum(); got != 11 {
			t.Errorf("sum %d", got)
		}
		before := time.Now()
		for what, f := range map[string]func() error{
			"command": func() error { _, err := r.add(1, service.Session{}); return err },
			"session": func() error { return r.g.OpenSession(t.Context(), service.SessionID{2}, service.SessionOptions{}) },
			"read":    func() error { _, err := r.g.Query(t.Context(), service.ReadQuery{}); return err },
		} {
			if err := f(); !errors.Is(err, engine.ErrHalted) || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), "group resolve g --at 3 --skip") {
				t.Errorf("%s: %v", what, err)
			}
		}
		if time.Since(before) != 0 {
			t.Error("the calls waited before they were refused")
		}
	})
}

func TestSkipPoisonCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, nil)
		for at, says := range map[uint64]string{2: "at command 3, not at 2", 4: "at command 3, not at 4"} {
			if err := r.g.Resolve(t.Context(), service.Resolution{At: at, Skip: true}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), says) {
				t.Errorf("%d: %v", at, err)
			}
		}
		if err := r.g.Resolve(t.Context(), service.Resolution{At: 3}); !errors.Is(err, engine.ErrInvalid) {
			t.Error(err)
		}
		var numbers []uint64
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			_ = r.g.TailFrom(ctx, service.Token{Number: 1}, func(e service.TailEntry) error { numbers = append(numbers, e.Number); return nil })
		}()
		if err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}); err != nil {
			t.Fatal(err)
		}
		if got := r.sum(); got != 11011 {
			t.Errorf("sum %d", got)
		}
		if rec := r.mustAdd(100, service.Session{ID: service.SessionID{1}, Seq: 3}); !rec.Duplicate || rec.Token.Number != 3 || rec.Err != skippedText(3) {
			t.Errorf("%+v", rec)
		}
		if rec := r.mustAdd(1, service.Session{}); rec.Token.Number != 6 {
			t.Errorf("%+v", rec)
		}
		synctest.Wait()
		if !slices.Equal(numbers, []uint64{1, 2, 4, 5, 6}) {
			t.Errorf("a subscriber saw %v", numbers)
		}
		if err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "already") {
			t.Error(err)
		}
		if err := r.g.Resolve(t.Context(), service.Resolution{At: 4, Skip: true}); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "not halted") {
			t.Error(err)
		}
		if s := r.g.Status(); !slices.Equal(s.Skipped, []uint64{3}) || s.Machine.Halted != nil || s.Machine.State != "running" {
			t.Errorf("%+v", s)
		}
		// Later backups list the skipped command.
		rep, err := r.g.BackupHere(t.Context(), &bytes.Buffer{})
		if err != nil || !slices.Equal(rep.Skipped, []uint64{3}) {
			t.Errorf("%+v %v", rep, err)
		}
	})
}

// A poison command is one that kills the machine. A restarted replica still knows the poison
// command, whether or not the group has decided what to do with it. So no machine has to die on
// this command again.
func TestHaltSurvivesARestart(t *testing.T) {
	for _, durable := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := newHalted(t, func(r *rig) { r.shared.durable, r.cfg.Snapshots.Entries = durable, always })
			restart := func(want uint64, state string) {
				t.Helper()
				made, _ := r.shared.machines()
				r.close()
				r.open()
				synctest.Wait()
				if s := r.g.Status(); s.Machine.State != state || r.staleSum() != want {
					t.Fatalf("%+v", s)
				}
				if now, _ := r.shared.machines(); now != made+1 {
					t.Errorf("one restart started %d machines", now-made)
				}
			}
			restart(11, "halted")
			if err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			restart(11011, "running")
			if s := r.g.Status(); !slices.Equal(s.Skipped, []uint64{3}) {
				t.Errorf("%+v", s)
			}
		})
	}
}

// Another version of the machine may be able to execute the command, so it gets the
// command again.
func TestNewMachineVersionRetriesThePoisonCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, nil)
		was := *r.g.a.life().Halt()
		r.close()
		was.Machine = "0"
		if err := storage.WriteJSON(storage.OS, filepath.Join(r.cfg.Dir, haltFile), &was); err != nil {
			t.Fatal(err)
		}
		r.shared.dieAt[3] = 0
		r.open()
		synctest.Wait()
		if s := r.g.Status(); s.Machine.State != "running" || s.Machine.Halted != nil || r.staleSum() != 11111 {
			t.Errorf("%+v", s)
		}
	})
}

// A command is not poison if its machine was killed from outside, even if machines were
// killed several times at the same command. If a machine ends between two calls, no command is
// suspected.
func TestKilledMachineIsNotHalted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var live *killableMachine
		r := newRig(t, func(r *rig) {
			r.shared.dieAt = map[uint64]int{2: poison.Deaths, 3: 1, 4: 1, 5: 1}
			r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
				m, err := r.shared.factory(ctx)
				live = &killableMachine{Machine: m, lost: make(chan struct{})}
				return live, err
			}
		})
		for i, err := range r.commitTogether(5, r.session(1))() {
			if err != nil {
				t.Errorf("command %d: %v", i+1, err)
			}
		}
		for range 10 {
			synctest.Wait()
			close(live.lost)
			time.Sleep(time.Minute)
		}
		synctest.Wait()
		if s := r.g.Status(); s.Machine.State != "running" || s.Machine.Halted != nil || r.staleSum() != 11111 {
			t.Errorf("%+v", s)
		}
	})
}

// An author may start a plugin anew at the same breakpoint, as often as it takes.
func TestMachineUnderADebuggerIsNotHalted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.shared.dieAt[1], r.shared.dieWith = 2*poison.Deaths+1, fsm.ErrDetached })
		if err := r.commitTogether(1, r.session(1))()[0]; err != nil {
			t.Error(err)
		}
	})
}

// decided returns the log entry of another replica's decision.
func decided(s poison.Decision) engine.Entry {
	return engine.Entry{Kind: engine.KindControl, Data: entryOf(&codec.Header{Origin: 1, Ref: 1}, s.Body())}
}

// The group skips a command that this replica has executed. The replica must restart
// from an older state and replay the log without the command. If no older state is left,
// the replica reports an error.
func TestReplicaReplaysWithoutTheSkippedCommand(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			r.commitTogether(5, r.session(1))()
			third := r.engine.Log[3].Position
			if snapshot {
				if _, err := r.g.Snapshot(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			r.engine.Append(decided(poison.Decision{Number: 3, At: third}))
			time.Sleep(time.Minute)
			s := r.g.Status()
			if snapshot {
				if !strings.Contains(s.Machine.Err, "has executed command 3") || s.Machine.State == "running" {
					t.Errorf("%+v", s)
				}
				return
			}
			if got := r.staleSum(); got != 11011 || !slices.Equal(s.Skipped, []uint64{3}) {
				t.Errorf("%d %+v", got, s)
			}
		})
	}
}

// A snapshot from another replica ends the halt if it contains the state after the command that
// caused the halt.
func TestInstalledSnapshotEndsAHalt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		payload := payloadOf(t, 50)
		r, _ := newHalted(t, nil)
		r.engine.Install(1000, payload)
		synctest.Wait()
		if s := r.g.Status(); s.Machine.State != "running" || s.Machine.Halted != nil || r.sum() != 50 {
			t.Errorf("%+v", s)
		}
	})
}

func TestHaltedLeaderTransfersOnlyToAReplicaPastTheCommand(t *testing.T) {
	for applied, want := range map[engine.Position]int{8: 0, 9: 1} { // the command is at position 9
		synctest.Test(t, func(t *testing.T) {
			r := newLeader(t, map[engine.NodeID]service.ReplicaStatus{"b": running(applied), "c": down()}, func(r *rig) { r.shared.dieAt[3] = always })
			// Before the halt, the leader may try to transfer to b even if b has not
			// executed the command. In this test, these transfers do nothing.
			r.engine.OnTransfer = func(int) error {
				if r.g.Status().Machine.Halted != nil {
					r.engine.Lead(false)
				}
				return nil
			}
			r.commitTogether(5, r.session(1))()
			synctest.Wait()
			before := len(r.engine.Transferred())
			time.Sleep(10 * time.Minute)
			if got := len(r.engine.Transferred()) - before; got != want {
				t.Errorf("b has applied %d entries: %d leadership transfers", applied, got)
			}
			err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true})
			if want == 0 && err != nil || want == 1 && !errors.Is(err, engine.ErrNotLeader) {
				t.Error(err)
			}
		})
	}
}

// A halted replica can take the state of a replica whose machine has executed the command.
// This ends the halt.
func TestRebuildEndsAHalt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy := newRig(t, nil)
		healthy.commitTogether(5, healthy.session(1))()
		r, _ := newHalted(t, nil)
		err := r.g.TakeState(t.Context(), func(ctx context.Context, w io.Writer) error {
			_, err := healthy.g.BackupHere(ctx, w)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if s := r.g.Status(); s.Machine.State != "running" || s.Machine.Halted != nil || r.sum() != 11111 {
			t.Errorf("%+v", s)
		}
	})
}
