package replica

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

// newHaltedWithUpgrade returns a halted replica with two versions of a machine. The
// first version died on the third of five commands.
func newHaltedWithUpgrade(t *testing.T, set func(*rig)) *twoVersions {
	t.Helper()
	v := newTwoVersions(t, func(r *rig) {
		r.shared.dieAt[3] = always
		if set != nil {
			set(r)
		}
	})
	v.commitTogether(5, v.session(1))()
	synctest.Wait()
	if m := v.g.Status().Machine; m.State != "halted" || m.Halted.Number != 3 {
		t.Fatalf("%+v", m)
	}
	return v
}

// expectMachine checks the sum that the machine has computed, the machine's name, and
// whether it runs or is halted.
func (v *twoVersions) expectMachine(when string, sum uint64, machine, state string) {
	v.t.Helper()
	if m := v.g.Status().Machine; m.Machine != machine || m.State != state || v.staleSum() != sum {
		v.t.Errorf("%s: %d, %+v", when, v.staleSum(), m)
	}
}

// The group executes the command on which the first version died with the second version. After
// a restart the replica must reach the same state, whether it starts from a snapshot taken after
// this command or from the log alone.
func TestResolveHaltByUpgrade(t *testing.T) {
	for _, snapshot := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			v := newHaltedWithUpgrade(t, nil)
			third := v.g.a.life().Halt().Position
			if !snapshot {
				v.engine.FailSnapshots(errors.New("no snapshot"))
			}
			for what, r := range map[string]service.Resolution{
				"neither": {At: 3}, "both": {At: 3, Skip: true, Upgrade: "sum@2"}, "another command": {At: 4, Upgrade: "sum@2"},
			} {
				if err := v.g.Resolve(t.Context(), r); engine.HappenedOf(err) != engine.No {
					t.Errorf("%s: %v", what, err)
				}
			}
			if err := v.try("sum@3", 3); !errors.Is(err, engine.ErrInvalid) {
				t.Errorf("an unknown version: %v", err)
			}
			if err := v.try("sum@2", 3); err != nil {
				t.Error(err)
			}
			v.expectMachine("tried", 11, "", "halted")
			if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Upgrade: "sum@2"}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			v.expectMachine("resolved", 11+2*11100, "sum@2", "running")
			if m := v.g.Status().Machine; m.UpgradedAt != third || m.Halted != nil {
				t.Errorf("%+v", m)
			}
			if rec := v.mustAdd(100, service.Session{ID: service.SessionID{1}, Seq: 3}); !rec.Duplicate || value(rec) != 211 {
				t.Errorf("a retry of the command gets %+v", rec)
			}
			v.close()
			v.open()
			time.Sleep(time.Minute)
			v.expectMachine("after a restart", 11+2*11100, "sum@2", "running")
			if m := v.g.Status().Machine; m.UpgradedAt != third {
				t.Errorf("%+v", m)
			}
			v.expectAdd(1, 11+2*11101)
		})
	}
}

// If the new version also dies on the command, the replica stays halted. The group can
// still skip the command and keep the old version.
func TestSkipAfterTheNewMachineDiesToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newHaltedWithUpgrade(t, nil)
		v.second.dieAt[3] = always
		if err := v.try("sum@2", 3); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "dies on command 3 as well") {
			t.Errorf("tried: %v", err)
		}
		if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Upgrade: "sum@2"}); err != nil {
			t.Fatal(err)
		}
		for _, when := range []string{"after the upgrade failed", "after a restart"} {
			time.Sleep(time.Hour)
			v.expectMachine(when, 11, "", "halted")
			made, _ := v.second.machines()
			time.Sleep(time.Hour)
			if now, _ := v.second.machines(); now != made {
				t.Errorf("%s: %d new machines, an hour later %d", when, made, now)
			}
			v.close()
			v.open()
		}
		synctest.Wait()
		if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Upgrade: "sum@2"}); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("the same resolution again: %v", err)
		}
		if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		v.expectMachine("skipped", 11011, "", "running")
		v.close()
		v.open()
		synctest.Wait()
		v.expectMachine("skipped, after a restart", 11011, "", "running")
	})
}

// The group decides to execute a command with a new version. A replica must follow this
// decision, even if its old version could execute the command. If the replica lacks the
// new version, it waits until it gets that version.
func TestReplicaFollowsTheDecisionOnceItHasTheMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, nil)
		v.commitTogether(5, v.session(1))()
		third := v.engine.Log[3].Position
		v.absent.Store(true)
		first := poison.Decision{Number: 3, At: third, Machine: "sum@2"}
		v.engine.Append(decided(first), decided(poison.Decision{Number: 3, At: third, Machine: "sum@3"}), decided(poison.Decision{Number: 3, At: third}))
		time.Sleep(time.Minute)
		if s := v.g.Status(); s.Machine.State == "running" || !strings.Contains(s.Machine.Err, "there is no machine sum@2 here") {
			t.Errorf("%+v", s)
		}
		v.absent.Store(false)
		time.Sleep(time.Minute)
		v.expectMachine("it has the machine", 11+2*11100, "sum@2", "running")
		// The snapshot contains the decision, so later decisions change nothing.
		if _, err := v.g.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		v.close()
		v.open()
		v.engine.Append(decided(first), decided(poison.Decision{Number: 3, At: third}))
		time.Sleep(time.Minute)
		v.expectMachine("decided again", 11+2*11100, "sum@2", "running")
		if s := v.g.Status(); slices.Contains(s.Skipped, 3) {
			t.Errorf("%+v", s)
		}
	})
}
