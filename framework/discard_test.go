package framework_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func (g *hookedGroup) restoreWith(group string, backup []byte, o service.RestoreOptions) (service.SnapshotReport, error) {
	return g.followers[0].Restore(g.ctx(5*time.Minute), group, bytes.NewReader(backup), o)
}

// leadersFiles returns the paths that match a pattern in the directories of the leader's replicas.
func (g *hookedGroup) leadersFiles(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(g.leader.dir, "groups", "*", "replica", pattern))
	g.must(err)
	return paths
}

func (g *hookedGroup) expectRefusal(err error, advice string) {
	g.t.Helper()
	if !errors.Is(err, engine.ErrConflict) || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), advice) {
		g.t.Errorf("want a refusal with %q, got %v", advice, err)
	}
}

func TestGroupWithDataRefusesAnotherGroupsBackup(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		g.create(g.leader, "other", 3)
		g.create(g.leader, "empty", 3)
		g.propose(g.leader, "other", "theirs")
		var theirs bytes.Buffer
		_, err := g.leader.Backup(g.ctx(time.Minute), "other", &theirs)
		g.must(err)

		_, err = g.restoreWith("notes", theirs.Bytes(), service.RestoreOptions{AcceptLoss: true, AnyVersion: true})
		g.expectRefusal(err, "--from-group other")
		for _, group := range []string{"notes", "empty"} {
			_, err = g.restoreWith(group, theirs.Bytes(), service.RestoreOptions{FromGroup: "notes"})
			g.expectRefusal(err, `is of group "other"`)
		}
		g.allHave("saved")
		if left := g.leadersFiles("staged/[0-9a-f]*"); len(left) > 0 {
			t.Errorf("the refused backup is stored in %v", left)
		}

		if r, err := g.restoreWith("empty", theirs.Bytes(), service.RestoreOptions{}); err != nil || r.Kept != "" || r.NotKept != "" {
			t.Errorf("into an empty group: %+v, %v", r, err)
		}
		_, err = g.restoreWith("notes", theirs.Bytes(), service.RestoreOptions{FromGroup: "other"})
		g.must(err)
		g.allHave("theirs")
	})
}

func TestGroupThatAwaitsARestoreRefusesAnotherGroupsBackup(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup := g.backUp()
		_, err := g.leader.CreateGroup(g.ctx(time.Minute), service.GroupSpec{Name: "lost", Machine: "builtin:notes", Replicas: 3, ForRestore: true})
		g.must(err)
		_, err = g.restoreWith("lost", backup, service.RestoreOptions{})
		g.expectRefusal(err, "--from-group notes")
		_, err = g.restoreWith("lost", backup, service.RestoreOptions{FromGroup: "notes"})
		g.must(err)
	})
}

func TestFirstCommandDuringTheTrialStopsAnotherGroupsBackup(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup := g.backUp()
		g.create(g.leader, "new", 3)
		g.on(func(_ context.Context, c hookedCall) error {
			if c.method == "restore" && c.node == g.leader.name {
				g.propose(g.leader, "new", "first")
			}
			return nil
		})
		_, err := g.restoreWith("new", backup, service.RestoreOptions{})
		g.expectRefusal(err, "--from-group notes")
	})
}

func TestRestoreKeepsWhatItDiscards(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup := g.backUp()
		var last service.SnapshotReport
		for _, note := range []string{"a", "b", "c"} {
			g.propose(g.leader, "notes", note)
			var err error
			last, err = g.restoreWith("notes", backup, service.RestoreOptions{})
			g.must(err)
		}
		if files := g.leadersFiles("before-restore-*"); len(files) != 2 {
			t.Errorf("the leader keeps %v", files)
		}
		kept, err := os.ReadFile(strings.TrimPrefix(last.Kept, g.leader.name+":"))
		g.must(err)
		g.must(g.restore(g.leader, kept))
		g.allHave("saved c")
	})
}

// discards are the two ways to discard the state "saved later", and return to "saved". Each prepares its call.
var discards = map[string]func(*hookedGroup) func(acceptLoss bool) (keptNumber uint64, notKept string, _ error){
	"restore": func(g *hookedGroup) func(bool) (uint64, string, error) {
		backup := g.backUp()
		return func(acceptLoss bool) (uint64, string, error) {
			r, err := g.restoreWith("notes", backup, service.RestoreOptions{AcceptLoss: acceptLoss})
			return r.KeptNumber, r.NotKept, err
		}
	},
	"revert": func(g *hookedGroup) func(bool) (uint64, string, error) {
		g.upgraded()
		time.Sleep(5 * time.Second) // in the bubble: the snapshots that follow an upgrade end
		return func(acceptLoss bool) (uint64, string, error) {
			r, err := g.revertWith(service.RevertOptions{From: "builtin:notes2", AcceptLoss: acceptLoss})
			return r.KeptNumber, r.NotKept, err
		}
	},
}

func TestStateThatCannotBeSavedIsDiscardedOnlyOnRequest(t *testing.T) {
	for name, prepare := range discards {
		t.Run(name, func(t *testing.T) {
			withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
				discard := prepare(g)
				g.refusesSnapshots.Store(true)
				_, _, err := discard(false)
				g.expectRefusal(err, "--i-accept-loss")
				g.propose(g.leader, "notes", "on")
				g.allHave("saved later on")
				if _, notKept, err := discard(true); err != nil || notKept == "" {
					t.Errorf("with the loss accepted: %q, %v", notKept, err)
				}
				g.allHave("saved")
			})
		})
	}
}

func TestEveryDiscardedCommandIsSaved(t *testing.T) {
	for name, prepare := range discards {
		t.Run(name, func(t *testing.T) {
			withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
				discard := prepare(g)
				var during []error
				g.whileWriting(func() {
					_, err := g.followers[1].Propose(g.ctx(time.Minute), "notes", service.Command{Data: []byte("during")})
					during = append(during, err)
				})
				kept, _, err := discard(false)
				if g.must(err); kept != 2 || len(during) != 1 || !errors.Is(during[0], engine.ErrBusy) {
					t.Errorf("the file ends with command %d; the commands during the save got %v", kept, during)
				}
				g.propose(g.leader, "notes", "after")
				g.allHave("saved after")
			})
		})
	}
}

// The leader is back in office when it has saved its state, and another has taken a command meanwhile.
func TestRestoreIsRefusedAfterAnotherLeadersTerm(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup := g.backUp()
		g.whileWriting(func() {
			for _, n := range []*rigNode{g.followers[1], g.leader} {
				g.eventually(n.name+" leads", func() bool {
					_ = g.leader.Transfer(g.ctx(time.Minute), "notes", n.name)
					return g.status(n).Role == "leader"
				})
				if n != g.leader {
					g.propose(n, "notes", "between")
				}
			}
		})
		if err := g.restore(g.leader, backup); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("the restore: %v", err)
		}
		g.allHave("saved later between")
		if left := g.leadersFiles("before-restore-*"); len(left) > 0 {
			t.Errorf("the refused restore has left %v", left)
		}
	})
}

// whileWriting calls a function once, after the next capture of a state and before that is written.
func (g *hookedGroup) whileWriting(f func()) { g.beforeWrite.Store(&f) }
