package framework_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// damages are ways to damage a file. The parameter "other" is the path of the same file in
// another group.
var damages = map[string]func(path, other string) error{
	"empty": func(path, _ string) error { return os.Truncate(path, 0) },
	"cut":   func(path, _ string) error { return os.Truncate(path, 40) },
	"gone":  func(path, _ string) error { return os.Remove(path) },
	"a directory": func(path, _ string) error {
		return errorsOf(os.Remove(path), os.Mkdir(path, 0o700))
	},
	"another group's": func(path, other string) error {
		b, err := os.ReadFile(other)
		return errorsOf(err, os.WriteFile(path, b, 0o600))
	},
	"of a newer release": func(path, _ string) error {
		return os.WriteFile(path, []byte(`{"format": 2}`), 0o600)
	},
}

func errorsOf(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// The test damages both group.json and node.json, which each have a copy.
func TestDamagedGroupFileIsRestoredFromItsCopy(t *testing.T) {
	for name, damage := range damages {
		if name == "of a newer release" {
			continue // a file of a newer release is not damaged, so the node does not use the copy
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, newSharedWorld().driver())
				n := r.form(1)[0]
				info, other := r.create(n, "notes", 1), r.create(n, "other", 1)
				r.propose(n, "notes", "a")
				r.propose(n, "other", "w") // waits until this replica has its files, too
				r.stop("n1")
				file := filepath.Join(n.dir, "groups", info.ID.String(), "group.json")
				for _, path := range []string{file, filepath.Join(n.dir, "node.json")} {
					if err := damage(path, filepath.Join(n.dir, "groups", other.ID.String(), "group.json")); err != nil {
						t.Fatal(err)
					}
				}
				n = r.start("n1")
				r.propose(n, "notes", "b")
				if got := r.read(n, "notes"); got != "a b" {
					t.Errorf("after the repair: %q", got)
				}
				r.stop("n1")
				if err := os.Remove(file + ".copy"); err != nil { // the node must have repaired group.json itself, so it can start without the copy
					t.Fatal(err)
				}
				r.propose(r.start("n1"), "notes", "c")
			})
		})
	}
}

// A group with unusable files must not affect the node's other groups. The group's status
// names the damaged file. The replica runs again once the file is back, without a restart
// of the node.
func TestUnusableGroupFileAffectsOnlyItsGroup(t *testing.T) {
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, newSharedWorld().driver())
				n := r.form(1)[0]
				info, other := r.create(n, "notes", 1), r.create(n, "other", 1)
				r.propose(n, "notes", "a")
				r.propose(n, "other", "w") // waits until this replica has its files, too
				r.stop("n1")
				file := filepath.Join(n.dir, "groups", info.ID.String(), "group.json")
				whole, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				for _, path := range []string{file, file + ".copy"} {
					if err := damage(path, filepath.Join(n.dir, "groups", other.ID.String(), "group.json")); err != nil {
						t.Fatal(err)
					}
				}
				n = r.start("n1")
				r.propose(n, "other", "x")
				r.eventually("group status names the file", func() bool {
					gs, err := n.GroupStatus(r.ctx(time.Second), "notes")
					return err == nil && strings.Contains(strings.Join(gs.Problems, "\n"), file)
				})
				if err := errorsOf(os.RemoveAll(file), os.WriteFile(file, whole, 0o600)); err != nil {
					t.Fatal(err)
				}
				r.propose(n, "notes", "b")
			})
		})
	}
}

// A node that has lost node.json must not start with a new id while its directory still has
// replicas of the old id.
func TestLostNodeFileSaysWhatToDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		n := r.form(1)[0]
		r.stop("n1")
		file := filepath.Join(n.dir, "node.json")
		for name, damage := range damages {
			if name == "another group's" {
				continue
			}
			for _, path := range []string{file, file + ".copy"} {
				if err := errorsOf(os.RemoveAll(path), os.WriteFile(path, make([]byte, 100), 0o600), damage(path, "")); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := LoadNodeID(n.dir); err == nil || !strings.Contains(err.Error(), file) || !strings.Contains(err.Error(), "start the node with") {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// A replica that has lost its data must not vote as if it had never voted. One command
// replaces it on the same node, and the node's other groups are not affected.
func TestReplicaWithLostDataIsReplacedInPlace_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		for _, lost := range []string{"replica/engine", ".", "group.json*"} {
			t.Run(name+" "+lost, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, driver)
					r.tune = func(c *NodeConfig) { c.Heartbeat, c.Election = 250*time.Millisecond, 250*time.Millisecond }
					nodes := r.form(3)
					info := r.create(nodes[0], "notes", 3)
					r.create(nodes[0], "other", 3)
					r.propose(nodes[0], "notes", "a")
					r.eventually("n3 has the command", func() bool {
						s, err := nodes[2].LocalStatus("notes")
						return err == nil && s.Number == 1
					})
					r.stop("n3")
					files, err := filepath.Glob(filepath.Join(nodes[2].dir, "groups", info.ID.String(), lost))
					if err != nil || len(files) == 0 {
						t.Fatal(files, err)
					}
					for _, f := range files {
						if err := os.RemoveAll(f); err != nil {
							t.Fatal(err)
						}
					}
					nodes[2] = r.start("n3")
					r.eventually("group status names the command", func() bool {
						gs, err := nodes[0].GroupStatus(r.ctx(time.Second), "notes")
						return err == nil && strings.Contains(strings.Join(gs.Problems, "\n"), "'diarchy group replace notes n3 n3'")
					})
					err = nodes[0].Replace(r.ctx(30*time.Second), "notes", "n3", "n3", false)
					if errors.Is(err, engine.ErrNotCaughtUp) { // a retry continues where the first call stopped
						t.Log(err)
						err = nodes[0].Replace(r.ctx(30*time.Second), "notes", "n3", "n3", false)
					}
					if err != nil {
						t.Fatal(err)
					}
					r.propose(nodes[2], "notes", "b")
					gs, err := nodes[0].GroupStatus(r.ctx(time.Second), "notes")
					if err != nil || gs.Membership.Voters() != 3 || len(gs.Problems) > 0 {
						t.Errorf("after the replacement: %d voters, problems %q, %v", gs.Membership.Voters(), gs.Problems, err)
					}
					r.propose(nodes[2], "other", "x")
				})
			})
		}
	}
}
