package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
)

// dirImage is the content of a directory by path. The path of a directory ends with a slash.
type dirImage map[string]string

// imageOf reads a directory, without the lock file that each process writes.
func imageOf(t *testing.T, dir string) dirImage {
	t.Helper()
	image := dirImage{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == "." || name == "lock":
			return err
		case d.IsDir():
			image[name+"/"] = ""
			return nil
		}
		b, err := os.ReadFile(filepath.Join(dir, name))
		image[name] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return image
}

func (image dirImage) writeTo(t *testing.T, dir string) {
	t.Helper()
	err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700))
	for _, name := range slices.Sorted(maps.Keys(image)) {
		if strings.HasSuffix(name, "/") {
			err = errors.Join(err, os.Mkdir(filepath.Join(dir, name), 0o700))
		} else {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(image[name]), 0o600))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// stoppedSurvivor is a stopped node with the group "notes".
type stoppedSurvivor struct {
	*rig
	config   RecoverConfig
	groupDir string
}

func newStoppedSurvivor(t *testing.T) *stoppedSurvivor {
	r := newRig(t, newSharedWorld().driver())
	n := r.form(1)[0]
	info := r.create(n, "notes", 1)
	r.propose(n, "notes", "kept")
	r.stop("n1")
	s := &stoppedSurvivor{rig: r, groupDir: filepath.Join(n.dir, "groups", info.ID.String())}
	s.config = RecoverConfig{DataDir: n.dir, Group: "notes", Peers: []engine.NodeID{"n1"}, AcceptLoss: true, Engines: map[string]engine.Driver{"raft": r.driver}}
	return s
}

func (s *stoppedSurvivor) recover(change func(*RecoverConfig)) (said string, err error) {
	var out bytes.Buffer
	c := s.config
	if c.Out = &out; change != nil {
		change(&c)
	}
	err = RecoverGroup(context.Background(), c)
	return out.String(), err
}

func (s *stoppedSurvivor) incarnation() uint32 {
	s.t.Helper()
	all, err := LocalReplicas(s.config.DataDir)
	i := slices.IndexFunc(all, func(r LocalReplica) bool { return r.Group.Name == "notes" })
	if i < 0 {
		s.t.Fatalf("the replica is gone: %v", err)
	}
	return all[i].Group.Incarnation
}

func TestRecoverChangesNothingInADryRunOrAfterAFailure(t *testing.T) {
	s := newStoppedSurvivor(t)
	// The engine must not reach the original through a link.
	engineDir, elsewhere := filepath.Join(s.groupDir, "replica", "engine"), filepath.Join(s.config.DataDir, "elsewhere")
	s.must(errors.Join(os.Rename(filepath.Join(engineDir, "state"), elsewhere), os.Symlink(elsewhere, filepath.Join(engineDir, "state"))))
	before, failure := imageOf(t, s.config.DataDir), errors.New("the engine fails")
	engineEnds := func(c *RecoverConfig, err error) {
		c.Engines = map[string]engine.Driver{"raft": {Recover: func(_ context.Context, c engine.Config, _ []engine.Member) (engine.RecoverReport, error) {
			report := engine.RecoverReport{Last: 7, UnusableEntries: 31, DamagedSnapshots: 2, EndUnknown: true}
			return report, errors.Join(err, os.WriteFile(filepath.Join(c.Dir, "state"), nil, 0o600))
		}}}
	}
	for name, tc := range map[string]struct {
		change func(*RecoverConfig)
		want   error
	}{
		"a dry run":                {func(c *RecoverConfig) { engineEnds(c, nil); c.DryRun = true }, nil},
		"the loss is not accepted": {func(c *RecoverConfig) { engineEnds(c, nil); c.AcceptLoss = false }, engine.ErrDenied},
		"a failure":                {func(c *RecoverConfig) { engineEnds(c, failure) }, failure},
	} {
		said, err := s.recover(tc.change)
		if !errors.Is(err, tc.want) || !maps.Equal(imageOf(t, s.config.DataDir), before) {
			t.Errorf("%s: the error is %v, or the directory has changed", name, err)
		}
		for _, fact := range []string{"up to position 7 ", "contribute: 31", "cannot be read: 2", "may have been longer"} {
			if tc.want != failure && !strings.Contains(said, fact) {
				t.Errorf("%s: the report lacks %q:\n%s", name, fact, said)
			}
		}
	}
}

// Survivors can talk only if they have the same incarnation. It must not depend on an operator's
// earlier tries, but a group that has run gets a new one.
func TestRecoverAgain(t *testing.T) {
	s := newStoppedSurvivor(t)
	before := imageOf(t, s.config.DataDir)
	recoverWith := func(peers ...engine.NodeID) uint32 {
		_, err := s.recover(func(c *RecoverConfig) { c.Peers = peers })
		s.must(err)
		return s.incarnation()
	}
	want := recoverWith("n1")
	before.writeTo(t, s.config.DataDir)
	if wrong, right := recoverWith("n1", "00000000-0000-4000-8000-000000000000"), recoverWith("n1"); wrong == want || right != want {
		t.Errorf("incarnation %d with wrong peers, then %d; at the first try it is %d", wrong, right, want)
	}
	s.propose(s.start("n1"), "notes", "after")
	s.stop("n1")
	if got := recoverWith("n1"); got <= want {
		t.Errorf("incarnation %d follows %d", got, want)
	}
}
