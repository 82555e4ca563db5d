package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// twoVersions is a replica whose machine can be upgraded to "sum@2", which adds every
// number twice. If the field "absent" is true, "sum@2" cannot be started.
type twoVersions struct {
	*rig
	second *sumShared
	absent atomic.Bool
}

func newTwoVersions(t *testing.T, set func(*rig)) *twoVersions {
	v := &twoVersions{second: newSumShared()}
	v.second.double = true
	v.rig = newRig(t, func(r *rig) {
		r.cfg.Machines = func(name string) (fsm.Factory, error) {
			if name != "sum@2" || v.absent.Load() {
				return nil, fmt.Errorf("there is no machine %s here", name)
			}
			return v.second.factory, nil
		}
		if set != nil {
			set(r)
		}
	})
	t.Cleanup(func() {
		v.close()
		made, closed := v.second.machines()
		if made != closed {
			t.Errorf("%d new machines were made and %d closed", made, closed)
		}
		for _, a := range v.second.violations {
			t.Error(a)
		}
	})
	return v
}

func (v *twoVersions) upgrade() error { return v.upgradeTo("sum@2") }

func (r *rig) upgradeTo(machine string) error {
	ctx, cancel := waitContext()
	defer cancel()
	_, err := r.g.CommitUpgrade(ctx, machine, time.Second)
	return err
}

func (v *twoVersions) expectAdd(n, want uint64) {
	v.t.Helper()
	if rec := v.mustAdd(n, service.Session{}); value(rec) != want {
		v.t.Errorf("%d, expected %d", value(rec), want)
	}
}

func TestUpgradeAndReplay(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		v := newTwoVersions(t, nil)
		v.expectAdd(1, 1)
		if err := v.try("sum@2", 0); err != nil {
			t.Fatal(err)
		}
		v.expectAdd(1, 2)
		if snapshot { // take a snapshot before the upgrade
			if _, err := v.g.Snapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		v.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
		if err := v.upgrade(); err != nil {
			t.Fatal(err)
		}
		v.expectAdd(1, 4)
		if m := v.g.Status().Machine; m.Machine != "sum@2" || m.Upgrade != nil || m.State != "running" {
			t.Errorf("%+v", m)
		}
		for range 2 { // restart from a snapshot before the upgrade, then from one after it
			v.close()
			v.open()
			if got := v.sum(); got != 4 {
				t.Errorf("after a restart: %d", got)
			}
			v.engine.FailSnapshots(nil)
			if _, err := v.g.Snapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		v.expectAdd(1, 6)
		old, closed := v.shared.machines()
		if old != 2 || closed != 2 {
			t.Errorf("%d old machines were made and %d closed; expected none at the last restart", old, closed)
		}
	}
}

// Commands wait for both, so neither may wait for the other.
func TestNewMachineStartsDuringTheCapture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, func(r *rig) { r.cfg.Dir = "" })
		v.expectAdd(1, 1)
		capturing, endCapture := v.shared.block("snapshot", false)
		opening, endOpen := v.second.block("open", false)
		upgraded := make(chan error)
		go func() { upgraded <- v.upgrade() }()
		synctest.Wait()
		if len(capturing) == 0 || len(opening) == 0 {
			t.Errorf("%d captures and %d starts are under way", len(capturing), len(opening))
		}
		endCapture()
		endOpen()
		if err := <-upgraded; err != nil {
			t.Fatal(err)
		}
		v.expectAdd(1, 3)
	})
}

// The leader would wait for such an entry, instead of deciding the upgrade.
func TestLeaderProposesNoOtherEntryDuringAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, func(r *rig) { r.cfg.Dir, r.cfg.CreatedLevel = "", level.Max })
		v.expectAdd(1, 1)
		restoring, endRestore := v.second.block("restore", false)
		upgraded := make(chan error)
		go func() { upgraded <- v.upgrade() }()
		<-restoring
		synctest.Wait()
		last := v.g.Status().Last
		v.g.WantQuota(1<<20, 1)
		time.Sleep(2 * leadEvery)
		if now := v.g.Status().Last; now != last {
			t.Errorf("the log has grown from %d to %d", last, now)
		}
		endRestore()
		if err := <-upgraded; err != nil {
			t.Fatal(err)
		}
		v.until("the quota is set", func() bool { return v.g.a.nextQuota() == nil })
	})
}

// An upgrade that fails on the leader must not change the machine. A later replay of the log
// must not change it either.
func TestFailedUpgradeChangesNothing(t *testing.T) {
	for what, spoil := range map[string]func(*twoVersions){
		"absent":     func(v *twoVersions) { v.absent.Store(true) },
		"refuses":    func(v *twoVersions) { v.second.restoreErr = errors.New("of a version too old") },
		"reads half": func(v *twoVersions) { v.second.restorePart = true },
		"durable":    func(v *twoVersions) { v.second.durable = true },
		"hangs":      func(v *twoVersions) { v.second.block("restore", false) },
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newTwoVersions(t, func(r *rig) { r.cfg.Dir = "" })
				v.expectAdd(1, 1)
				spoil(v)
				if what != "hangs" {
					if err := v.try("sum@2", 0); !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No {
						t.Errorf("tried: %v", err)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 2*upgradeTimeoutMin)
				defer cancel()
				if _, err := v.g.CommitUpgrade(ctx, "sum@2", 0); !errors.Is(err, engine.ErrNotUpgraded) || engine.HappenedOf(err) != engine.No {
					t.Errorf("%v", err)
				}
				v.expectAdd(1, 2)
				v.second = newSumShared() // the new machine would work now, but must not be started
				v.close()
				v.open()
				v.expectAdd(1, 3)
				if made, _ := v.second.machines(); made != 0 {
					t.Error("the replay started the new machine, although the upgrade had failed")
				}
			})
		})
	}
}

// A follower applies an upgrade only after the leader's outcome entry. Until then it
// answers reads, and its snapshots contain the state before the upgrade.
func TestFollowerWaitsForTheUpgradeOutcome(t *testing.T) {
	for _, yes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			v := newTwoVersions(t, func(r *rig) { r.cfg.Dir, r.engine.NotLeader = "", true })
			entry := func(k engine.Kind, body []byte) engine.Entry {
				return engine.Entry{Kind: k, Data: entryOf(&codec.Header{Origin: 1, Time: 1}, body)}
			}
			v.engine.Append(entry(engine.KindCommand, num(1)))
			synctest.Wait() // the replica has replayed the whole log
			v.engine.Append(entry(engine.KindControl, encodeUpgrade(codec.Successor{Machine: "sum@2"}, time.Second)), entry(engine.KindCommand, num(1)))
			at := v.engine.Status().Last - 1
			time.Sleep(time.Hour)
			if m := v.g.Status(); m.Number != 1 || m.Machine.Upgrade == nil || !m.Machine.Upgrade.Ready || m.Machine.Upgrade.At != at {
				t.Fatalf("%+v", m)
			}
			if a, err := v.g.Query(t.Context(), service.ReadQuery{Consistency: service.Stale}); err != nil || a.Value[0] != 1 {
				t.Errorf("%v, %v", a, err)
			}
			if rep, err := v.g.Snapshot(t.Context()); err != nil || rep.Position >= at {
				t.Errorf("%+v, %v", rep, err)
			}
			v.engine.Append(entry(engine.KindControl, encodeUpgradeOutcome(at-1, !yes)), entry(engine.KindControl, encodeUpgradeOutcome(at, yes)),
				entry(engine.KindControl, encodeUpgradeOutcome(at, !yes)), entry(engine.KindCommand, num(1)))
			awaitFollowers()
			want := map[bool]byte{true: 5, false: 3}[yes]
			if a, err := v.g.Query(t.Context(), service.ReadQuery{Consistency: service.Stale}); err != nil || a.Value[0] != want {
				t.Errorf("%v, %v", a, err)
			}
		})
	}
}

// A replica without the new machine stops before the upgrade. It continues when it gets
// the machine.
func TestUpgradeWaitsForAMissingMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, func(r *rig) { r.cfg.Dir, r.engine.NotLeader = "", true })
		v.absent.Store(true)
		entry := func(k engine.Kind, body []byte) engine.Entry {
			return engine.Entry{Kind: k, Data: entryOf(&codec.Header{Origin: 1, Time: 1}, body)}
		}
		v.engine.Append(entry(engine.KindCommand, num(1)), entry(engine.KindControl, encodeUpgrade(codec.Successor{Machine: "sum@2"}, time.Second)))
		at := v.engine.Status().Last
		v.engine.Append(entry(engine.KindControl, encodeUpgradeOutcome(at, true)), entry(engine.KindCommand, num(1)))
		time.Sleep(time.Minute)
		s := v.g.Status()
		if s.Number != 1 || s.Machine.State == "running" || s.Err != "" || !strings.Contains(s.Machine.Err, "there is no machine sum@2 here") {
			t.Errorf("%+v", s)
		}
		v.absent.Store(false)
		time.Sleep(time.Minute)
		if a, err := v.g.Query(t.Context(), service.ReadQuery{Consistency: service.Stale}); err != nil || a.Value[0] != 3 {
			t.Errorf("%v, %v", a, err)
		}
	})
}

// A replica that takes a state from before an upgrade must replay the upgrade.
func TestTakeStateFromBeforeAnUpgrade(t *testing.T) {
	v := newTwoVersions(t, nil)
	v.expectAdd(1, 1)
	var before bytes.Buffer
	if _, err := v.g.GiveState(t.Context(), &before); err != nil {
		t.Fatal(err)
	}
	v.second.noSnapshots = true // otherwise there would be a newer snapshot
	if err := v.upgrade(); err != nil {
		t.Fatal(err)
	}
	v.expectAdd(1, 3)
	ctx, cancel := waitContext()
	defer cancel()
	if err := v.g.TakeState(ctx, func(_ context.Context, w io.Writer) error { _, err := w.Write(before.Bytes()); return err }); err != nil {
		t.Fatal(err)
	}
	v.expectAdd(1, 5)
}
