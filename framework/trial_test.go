package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// jsonNotes keeps its notes in the given field of a JSON snapshot. Its invariant limits their number.
type jsonNotes struct {
	notes
	field string
	most  func() int
}

func (m *jsonNotes) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "notes", Version: "1", Invariant: func(context.Context, fsm.Step) error {
		if len(m.kept) > m.most() {
			return fmt.Errorf("%d notes", len(m.kept))
		}
		return nil
	}}, nil
}

func (m *jsonNotes) Snapshot(context.Context) (fsm.Snapshot, error) {
	return fsm.SnapshotJSON(map[string][][]byte{m.field: m.kept})
}

func (m *jsonNotes) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	s, err := fsm.RestoreJSON[map[string][][]byte](r)
	m.kept = s[m.field]
	return err
}

// withTwoNotes runs a test on a node that forwards to a group of jsonNotes with the notes "a" and "b".
func withTwoNotes(t *testing.T, test func(t *testing.T, r *rig, n *rigNode)) {
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int64
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) {
			c.Machines = func(_, name string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) {
					m := &jsonNotes{field: "Notes", most: func() int { return 100 }}
					switch strings.TrimPrefix(name, "plugin:notes@") {
					case "renamed":
						m.field = "Texts"
					case "one":
						m.most = func() int { return 1 }
					case "three":
						m.most = func() int { return 3 }
					case "late": // it passes the three trials
						m.most = func() int { return 5 - int(checks.Add(1)) }
					}
					return m, nil
				}, nil
			}
		}
		nodes := r.form(4)
		_, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: "plugin:notes", Replicas: 3})
		r.must(err)
		r.propose(nodes[0], "notes", "a")
		r.propose(nodes[0], "notes", "b")
		_, followers, others := hosts(t, r, nodes, "notes")
		for _, f := range followers {
			r.eventually(f.name+" has both notes", func() bool { s, _ := f.LocalStatus("notes"); return s.Number == 2 })
		}
		test(t, r, others[0])
		if got := r.read(others[0], "notes"); got != "a b" {
			t.Errorf("in the end, the notes are %q", got)
		}
	})
}

func TestUnsafeUpgradeIsRefused(t *testing.T) {
	withTwoNotes(t, func(t *testing.T, r *rig, n *rigNode) {
		for version, want := range map[string]string{
			"renamed": "the field Notes (2 of 2",
			"one":     "an invariant is broken: 2 notes",
			"late":    "at the switch, on the state of that moment: an invariant is broken: 2 notes",
		} {
			_, err := n.Upgrade(r.ctx(time.Minute), "notes", "plugin:notes@"+version, service.UpgradeOptions{})
			if err == nil || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", version, err)
			}
		}
	})
}

func TestDryRunOfAnUpgrade(t *testing.T) {
	withTwoNotes(t, func(t *testing.T, r *rig, n *rigNode) {
		for version, want := range map[string]string{
			"same":    "[] [] 2 0 [] 0}",
			"renamed": "'Notes'] 2 2 [command 1, `a`: the new version answers `1`, the old one `3`",
			"one":     "[with the group's state, an invariant is broken: 2 notes] 2 0",
			"three":   "[after command 2, `b`, an invariant is broken: 4 notes] 2 0",
		} {
			rep, err := n.Upgrade(r.ctx(time.Minute), "notes", "plugin:notes@"+version, service.UpgradeOptions{DryRun: true})
			if err != nil || rep.Number != 0 || !rep.Trial.FieldsCompared || !rep.Trial.InvariantChecked ||
				!strings.Contains(fmt.Sprint(rep.Trial), want) {
				t.Errorf("%s: %v, %v", version, rep.Trial, err)
			}
		}
	})
}

func TestGroupReturnsToTheStateBeforeAnUpgrade(t *testing.T) {
	withTwoNotes(t, func(t *testing.T, r *rig, n *rigNode) {
		upgrade := func(machine, drop string) (kept string) {
			rep, err := n.Upgrade(r.ctx(time.Minute), "notes", machine, service.UpgradeOptions{DropFields: []string{drop}})
			r.must(err)
			_, kept, _ = strings.Cut(rep.Kept, ":")
			return kept
		}
		kept := upgrade("plugin:notes@renamed", "Notes")
		r.propose(n, "notes", "c")
		upgrade("plugin:notes", "*")
		backup, err := os.ReadFile(kept)
		r.must(err)
		_, err = n.Restore(r.ctx(time.Minute), "notes", bytes.NewReader(backup), service.RestoreOptions{})
		r.must(err)
		upgrade("plugin:notes@same", "none")
		all, _ := filepath.Glob(filepath.Join(filepath.Dir(kept), "before-upgrade-*.backup"))
		if _, err := os.Stat(kept); len(all) != 2 || !errors.Is(err, os.ErrNotExist) {
			t.Errorf("after three upgrades, the replica keeps %v", all)
		}
	})
}
