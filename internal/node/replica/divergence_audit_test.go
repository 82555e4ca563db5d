package replica

import (
	"bytes"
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
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// sumPlugin is a sumMachine with a checksum.
type sumPlugin struct {
	fsm.Machine
	sha256 string
}

func (m sumPlugin) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Process = &fsm.Process{SHA256: m.sha256}
	return o, err
}

// pluginOf returns a factory of sumPlugin.
func pluginOf(s *sumShared, sha256 string) fsm.Factory {
	return func(ctx context.Context) (fsm.Machine, error) {
		m, err := s.factory(ctx)
		return sumPlugin{m, sha256}, err
	}
}

// newLone returns a lone replica with build "a", which has executed and compared three commands.
func newLone(t *testing.T, set func(*rig)) *rig {
	all := trio{newRig(t, func(r *rig) {
		r.cfg.Machine, r.engine.Self = pluginOf(r.shared, "a"), r.cfg.Self
		r.cfg.PeerState = func(engine.NodeID) (service.ReplicaStatus, bool) { return service.ReplicaStatus{}, false }
		if set != nil {
			set(r)
		}
	})}
	all.execute(t, 3)
	return all[0]
}

func (r *rig) ctx() context.Context {
	ctx, cancel := waitContext()
	r.t.Cleanup(cancel)
	return ctx
}

// reopen restarts the replica with a build. Build "double" computes differently.
func (r *rig) reopen(build string) service.MachineStatus {
	r.close()
	r.cfg.Machine, r.shared.double = pluginOf(r.shared, build), build == "double"
	r.open()
	time.Sleep(10 * time.Second)
	synctest.Wait()
	return r.g.Status().Machine
}

func TestNewProgramServesNothingBeforeItIsCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, func(r *rig) { r.cfg.Snapshots.Entries = 1000 })
		r.cfg.Snapshots.Entries, r.engine.CommitUnknown = 1, true
		for _, want := range []string{"replaying", service.MachineRewritten} {
			if want == "replaying" {
				r.reopen("double")
			} else {
				r.engine.AnnounceAll()
				time.Sleep(10 * time.Second)
			}
			if s := r.g.Status(); s.Machine.State != want || s.Snapshot != 0 || len(s.Digests.Points) != 0 {
				t.Errorf("expected %s without a snapshot and points: %+v", want, s)
			}
			for request := range life.Export + 1 {
				if r.g.a.checkGate(request) == nil {
					t.Errorf("%s: request %d passes the gate", want, request)
				}
			}
			if _, err := r.g.GiveState(r.ctx(), io.Discard); err == nil {
				t.Errorf("%s: it gives its state away", want)
			}
		}
	})
}

func TestRewrittenReplicaMayNotLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, nil)
		r.reopen("double")
		s, l := r.g.leaderLoop.current()
		if why, _ := l.whyNotLead(&s); why != "its machine is "+service.MachineRewritten {
			t.Errorf("its reason to hand over is %q", why)
		}
	})
}

func TestFormerBuildEndsTheHaltOfANewOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, nil)
		r.shared.dieAt[2] = 100
		if m := r.reopen("b"); m.Halted == nil || !m.Halted.ByNewBuild {
			t.Fatalf("%+v", m)
		}
		if err := r.g.leaderLoop.checkHalted(); !errors.Is(err, engine.ErrHalted) || strings.Contains(err.Error(), "--skip") {
			t.Errorf("clients are told: %v", err)
		}
		if _, err := r.g.Snapshot(r.ctx()); !errors.Is(err, engine.ErrMachineDown) || r.g.Status().Snapshot != 0 {
			t.Errorf("a snapshot of what no audit has passed: %v", err)
		}
		r.close()
		clear(r.shared.dieAt)
		if m := r.reopen("a"); m.State != "running" || m.Replay != nil || r.sum() != 3 {
			t.Errorf("%+v", m)
		}
	})
}

func TestAcceptedBuildDoesNotSpeakForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, nil)
		r.close()
		peers := r.cfg.PeerState
		r.cfg.PeerState = nil // so that the next build gets a note
		r.open()
		r.mustAdd(1, service.Session{})
		r.close()
		r.cfg.PeerState = peers
		r.reopen("b")
		if _, err := r.g.Accept(r.ctx()); err != nil {
			t.Fatal(err)
		}
		if m := r.reopen("double"); m.State != service.MachineRewritten {
			t.Errorf("%+v, %v", m, m.Replay)
		}
	})
}

// unsavablePlugin cannot write its state.
type unsavablePlugin struct{ fsm.Machine }

func (unsavablePlugin) Snapshot(context.Context) (fsm.Snapshot, error) { return nil, fsm.ErrUnsavable }

func TestStateThatCannotBeGivenIsNotAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTrio(t, func(r *rig) { r.cfg.Machine = pluginOf(r.shared, "a") })
		all.execute(t, 3)
		for _, r := range all {
			r.close()
			r.shared.double = true
			r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
				m, err := pluginOf(r.shared, "double")(ctx)
				return unsavablePlugin{m}, err
			}
			r.open()
			time.Sleep(10 * time.Second)
		}
		if _, err := all[0].g.Accept(all[0].ctx()); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "cannot write its state") {
			t.Fatal(err)
		}
		for _, r := range all {
			if m := r.reopen("a"); m.State != "running" || m.Replay != nil {
				t.Errorf("%s with the former build: %+v", r.cfg.Self, m)
			}
		}
	})
}

func TestDataWithoutARecordOfItsBuild(t *testing.T) {
	for name, spoil := range map[string]func(string) error{
		"of an earlier release": os.Remove,
		"damaged":               func(path string) error { return os.WriteFile(path, []byte("{"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLone(t, nil)
				if err := spoil(filepath.Join(r.cfg.Dir, buildsFile)); err != nil {
					t.Fatal(err)
				}
				if m := r.reopen("double"); m.State != "running" || !m.Replay.HasDiffered() {
					t.Errorf("%+v", m)
				}
				if m := r.reopen("a"); m.State != "running" || m.Replay.HasDiffered() {
					t.Errorf("with the former build: %+v", m)
				}
			})
		})
	}
}

func TestCommandsAfterTheLastDigestAreNoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, nil)
		r.close()
		r.cfg.PeerState = nil // no more digests, as if it crashed after the next command
		r.open()
		r.mustAdd(1, service.Session{})
		if m := r.reopen("b"); m.State != "running" || m.Replay == nil || m.Replay.Agreed != 3 || m.Replay.Differs != 0 {
			t.Errorf("%+v, %v", m, m.Replay)
		}
	})
}

func TestNewBuildOfADurableMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, func(r *rig) { r.shared.durable = true })
		if m := r.reopen("double"); m.State != "running" || m.Replay == nil || m.Replay.Differs != 0 || r.sum() != 3 {
			t.Errorf("it executes nothing again, so there is only a note: %+v", m)
		}
	})
}

func TestDurableMachineDropsWhatWasRewritten(t *testing.T) {
	for _, snapshot := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newLone(t, func(r *rig) { r.shared.durable = true })
			if snapshot {
				r.snapshot()
			}
			trio{r}.execute(t, 2)
			r.close()
			r.shared.stored, r.shared.host = nil, nil // it had not synced its data
			if m := r.reopen("double"); m.State != service.MachineRewritten {
				t.Fatalf("%+v", m)
			}
			m := r.reopen("a")
			if !snapshot { // this machine does not keep its data in the directory that the replica can remove
				if m.State != "down" {
					t.Errorf("it goes on from rewritten data: %+v", m)
				}
				r.close()
				r.shared.stored, r.shared.host = nil, nil
				m = r.reopen("a")
			}
			if m.State != "running" || m.Replay != nil || r.sum() != 5 {
				t.Errorf("%+v", m)
			}
		})
	}
}

func TestRestoreEndsARewrittenPast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLone(t, nil)
		var archive bytes.Buffer
		if _, err := r.g.Backup(r.ctx(), &archive); err != nil {
			t.Fatal(err)
		}
		r.reopen("double")
		hash, _, err := r.g.StageRestore(r.ctx(), &archive)
		if err == nil {
			err = r.restore(r.ctx(), hash)
		}
		if err != nil {
			t.Fatal(err)
		}
		if m := r.reopen("double"); m.State != "running" || m.Replay != nil || r.sum() != 3 {
			t.Errorf("%+v", m)
		}
	})
}

func TestAcceptWithoutSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newTrio(t, func(r *rig) { r.cfg.Machine, r.shared.noSnapshots = pluginOf(r.shared, "a"), true })
		all.execute(t, 3)
		for _, r := range all {
			r.reopen("double")
		}
		if rebuild, err := all[0].g.Accept(all[0].ctx()); err != nil || len(rebuild) > 0 {
			t.Fatal(rebuild, err)
		}
		all.execute(t, 1)
		for _, r := range all {
			if m := r.reopen("double"); m.State != "running" || m.Replay != nil {
				t.Errorf("%s: %+v", r.cfg.Self, m)
			}
		}
	})
}

// The replica has served with the first machine when it meets the second.
func TestNewProgramAfterAReplayedUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		second, build := newSumShared(), "x"
		r := newLone(t, func(r *rig) {
			r.cfg.Machines = func(string) (fsm.Factory, error) { return pluginOf(second, build), nil }
		})
		second.noSnapshots = true // so that the upgrade stays in the log
		if _, err := r.g.CommitUpgrade(r.ctx(), "v2", time.Minute); err != nil {
			t.Fatal(err)
		}
		trio{r}.execute(t, 2)
		r.close()
		build, second.double = "y", true
		if m := r.reopen("a"); m.State != service.MachineRewritten || m.Replay.Was.SHA256 != "x" || m.Replay.Agreed != 3 {
			t.Errorf("%+v, %v", m, m.Replay)
		}
	})
}

func TestEqualAnswersDoNotClearANewProgram(t *testing.T) {
	for _, digest := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newLone(t, func(r *rig) { r.shared.digest = digest })
			if m := r.reopen("a"); m.Replay != nil {
				t.Errorf("after an ordinary restart: %v", m.Replay)
			}
			m := r.reopen("b")
			noted := m.Replay != nil && strings.Contains(m.Replay.String(), "its state may be another")
			if m.State != "running" || noted == digest {
				t.Errorf("with digest %t it is %s: %v", digest, m.State, m.Replay)
			}
		})
	}
}
