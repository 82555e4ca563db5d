package framework_test

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// upgraded has the state "saved" kept, and "saved later" on the second machine. It returns the leader's file.
func (g *hookedGroup) upgraded() (kept string) {
	rep, err := g.upgrade(g.leader, "builtin:notes2")
	g.must(err)
	g.propose(g.leader, "notes", "later")
	for _, n := range g.followers {
		g.eventually(n.name+" has kept the state", func() bool {
			k := g.status(n).Machine.Kept
			return k != nil && k.File != ""
		})
	}
	return strings.TrimPrefix(rep.Kept, g.leader.name+":")
}

func (g *hookedGroup) revert(dryRun bool) (service.RevertReport, error) {
	return g.revertWith(service.RevertOptions{From: g.status(g.leader).Machine.Machine, DryRun: dryRun})
}

func (g *hookedGroup) revertWith(o service.RevertOptions) (service.RevertReport, error) {
	return g.followers[0].Revert(g.ctx(5*time.Minute), "notes", o)
}

func (g *hookedGroup) allRun(machine, state string) {
	g.t.Helper()
	g.allHave(state)
	for _, n := range append(g.followers, g.leader) {
		if m := g.status(n).Machine; m.Machine != machine {
			g.t.Errorf("%s runs %s", n.name, m.Machine)
		}
	}
}

func TestRevertReturnsToTheMachineAndTheState(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		if _, err := g.revert(false); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("without an upgrade: %v", err)
		}
		g.upgraded()
		if r, err := g.revert(true); err != nil || r.To != "builtin:notes" || r.Number != 1 || r.Discarded != 1 {
			t.Errorf("the dry run: %+v, %v", r, err)
		}
		if _, err := g.revertWith(service.RevertOptions{}); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "--from") {
			t.Errorf("without the machine to leave: %v", err)
		}
		g.allRun("builtin:notes2", "saved later")
		g.refusesSnapshots.Store(true) // so that a restart replays the revert
		g.on(func(_ context.Context, c hookedCall) error {
			if c.loadsAfterTrial() && c.machine != "builtin:notes" {
				t.Errorf("%s loads the kept state", c.machine)
			}
			return nil
		})
		r, err := g.revertWith(service.RevertOptions{From: "builtin:notes2", AcceptLoss: true})
		if g.must(err); r.Kept != "" || r.NotKept == "" {
			t.Errorf("of a state that cannot be written, the report is %+v", r)
		}
		g.propose(g.leader, "notes", "on")
		g.stop(g.followers[1].name)
		g.followers[1] = g.start(g.followers[1].name)
		g.allRun("builtin:notes", "saved on")
		if _, err := g.revert(false); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("a second revert: %v", err)
		}
	})
}

// A drain warns by this status, and advises to copy the file.
func TestKeptStateIsReportedAfterARestart(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		leaders := g.upgraded()
		afterRestart := func(machine, state string) *service.KeptStatus {
			time.Sleep(5 * time.Second) // in the bubble: a snapshot is taken, so the restart replays no upgrade
			g.stop(g.followers[1].name)
			g.followers[1] = g.start(g.followers[1].name)
			g.allRun(machine, state)
			return g.status(g.followers[1]).Machine.Kept
		}
		file := g.status(g.followers[1]).Machine.Kept.File
		g.must(errors.Join(os.Remove(file), os.Remove(g.status(g.followers[0]).Machine.Kept.File)))
		if k := afterRestart("builtin:notes2", "saved later"); k != nil {
			t.Errorf("without the file: %+v", k)
		}
		g.must(os.Rename(leaders, file))
		if k := afterRestart("builtin:notes2", "saved later"); k == nil || k.File != file {
			t.Errorf("with another member's file: %+v", k)
		}
		_, err := g.revert(false)
		g.must(err)
		if k := afterRestart("builtin:notes", "saved"); k != nil {
			t.Errorf("after the revert: %+v", k)
		}
	})
}

func TestRevertKeepsWhatItDiscards(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		var files []string
		for range 3 {
			g.upgraded()
			r, err := g.revert(false)
			g.must(err)
			g.allRun("builtin:notes", "saved")
			files = append(files, strings.TrimPrefix(r.Kept, g.leader.name+":"))
		}
		if _, err := os.Stat(files[0]); err == nil {
			t.Error("more than two backups stay")
		}
		backup, err := os.ReadFile(files[1])
		g.must(err)
		g.must(g.restore(g.leader, backup))
		g.allHave("saved later")
	})
}

func TestRevertLeavesABuildThatHangsInItsSnapshot_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		g.upgraded()
		time.Sleep(5 * time.Second) // in the bubble: the snapshots that follow an upgrade end
		g.snapshotsHangIn.Store("builtin:notes2")
		r, err := g.revertWith(service.RevertOptions{From: "builtin:notes2", AcceptLoss: true})
		if g.must(err); !strings.Contains(r.NotKept, "written nothing") {
			t.Errorf("the report is %+v", r)
		}
		g.allRun("builtin:notes", "saved")
	})
}

func TestRevertAfterAFailedDeployNeedsTheBuild(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		ctx, first := r.ctx(time.Hour), r.deploy("one")
		_, err := r.put(ann, "notes", "given up")
		r.must(err)
		second := r.deploy("two")
		_, err = r.nodes[0].Revert(ctx, "notes", service.RevertOptions{DryRun: true})
		r.must(err)

		failed, err := r.put(ann, "notes", "three")
		r.must(err)
		for _, n := range r.nodes {
			_, err = n.Revert(ctx, "notes", service.RevertOptions{DryRun: true})
			r.expectError(err, engine.ErrConflict, "never ran")
			_, err = n.Revert(ctx, "notes", service.RevertOptions{From: failed.Machine})
			r.expectError(err, engine.ErrConflict, ", not notes@1")
		}
		if got := r.read(r.nodes[0], "notes"); got != "one two" {
			t.Fatalf("after the refusals, the group has %q", got)
		}
		_, err = r.nodes[0].Revert(ctx, "notes", service.RevertOptions{From: second})
		r.must(err)
		r.runs(first, r.nodes...)
	})
}

func TestRevertTakesAnotherMembersFile_extended(t *testing.T) {
	for _, spoil := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 2200) }} {
		withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
			g.must(spoil(g.upgraded()))
			_, err := g.revert(false)
			g.must(err)
			g.allRun("builtin:notes", "saved")
		})
	}
}

func TestRevertPassesOverALeaderWhoseStateDiffers_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		ctx := g.ctx(time.Hour)
		for _, n := range g.followers { // so no majority quarantines the leader
			g.eventually(n.name+" is a learner", func() bool {
				return g.leader.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.Demote, Node: n.name}) == nil
			})
		}
		g.rotsOn.Store(g.leader.name)
		g.propose(g.leader, "notes", "too")
		g.rotsOn.Store("")
		g.isChecked.Store(true)
		g.upgraded()
		g.eventually("the states differ", func() bool { return g.status(g.leader).Digests.States.Standing(g.leader.id).Differs })
		_, err := g.revert(false)
		g.must(err)
		g.allRun("builtin:notes", "saved too")
	})
}

func TestRevertThatAMemberCannotLoadChangesNothing(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		g.upgraded()
		g.on(func(_ context.Context, c hookedCall) error {
			if c.machine == "builtin:notes" && c.node == g.followers[1].name {
				return errors.New("not here")
			}
			return nil
		})
		if _, err := g.revert(false); engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), "not here") {
			t.Errorf("the revert: %v", err)
		}
		g.allRun("builtin:notes2", "saved later")
	})
}

func TestRevertBehindAnotherUpgradeIsRefused(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		g.upgraded()
		g.on(func(_ context.Context, c hookedCall) error {
			if c.machine != "builtin:notes" || c.node != g.followers[1].name {
				return nil
			}
			_, err := g.upgrade(g.leader, "builtin:notes3")
			return err
		})
		if _, err := g.revert(false); engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), "has changed its machine") {
			t.Errorf("the revert: %v", err)
		}
		g.allRun("builtin:notes3", "saved later")
	})
}

func TestRevertThatCannotBeLoadedIsCalledOff(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		g.upgraded()
		g.on(failLoads)
		if _, err := g.revert(false); engine.HappenedOf(err) != engine.Maybe {
			t.Fatalf("the revert: %v", err)
		}
		at := g.awaitHaltAtRestore()
		g.must(g.leader.Resolve(g.ctx(time.Minute), "notes", service.Resolution{At: at, Skip: true}))
		g.propose(g.leader, "notes", "on")
		g.allRun("builtin:notes2", "saved later on")
	})
}

// A group that is made from another, and one that a restore creates, get the machine that the catalogue names.
func TestCatalogueDropsAnUpgradeThatARecoveryHasLost(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		survivor := g.followers[0]
		g.allHave("saved")
		g.stop(survivor.name)
		_, err := g.upgrade(g.leader, "builtin:notes2")
		g.must(err)
		listed := func() string {
			s, _ := g.leader.GroupStatus(g.ctx(time.Second), "notes")
			return s.Machine
		}
		g.eventually("the catalogue has the upgrade", func() bool { return listed() == "builtin:notes2" })
		g.must(RecoverGroup(t.Context(), RecoverConfig{
			DataDir: survivor.dir, Group: "notes", Peers: []engine.NodeID{engine.NodeID(survivor.name)}, AcceptLoss: true,
			Engines: map[string]engine.Driver{"raft": g.driver}, Out: io.Discard,
		}))
		g.start(survivor.name)
		g.eventually("the catalogue names the machine that runs", func() bool { return listed() == "builtin:notes" })
	})
}
