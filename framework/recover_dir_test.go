package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/internal/files/durable"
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

// syncedDisk follows what has been synced: the bytes of each file, and the names in each directory.
type syncedDisk struct {
	t     *testing.T
	files []*syncedFile
}

type syncedFile struct {
	info  fs.FileInfo
	bytes string
	names map[string]*syncedFile
}

func (d *syncedDisk) find(name string) *syncedFile {
	info, err := os.Stat(name)
	if err != nil {
		d.t.Fatal(err)
	}
	i := slices.IndexFunc(d.files, func(f *syncedFile) bool { return os.SameFile(f.info, info) && f.info.IsDir() == info.IsDir() })
	if i < 0 {
		i, d.files = len(d.files), append(d.files, &syncedFile{info: info})
	}
	return d.files[i]
}

func (d *syncedDisk) sync(name string) {
	f := d.find(name)
	b, _ := os.ReadFile(name)
	entries, _ := os.ReadDir(name)
	f.bytes, f.names = string(b), map[string]*syncedFile{}
	for _, e := range entries {
		f.names[e.Name()] = d.find(filepath.Join(name, e.Name()))
	}
}

// afterPowerCut adds the synced content of a directory to an image.
func (f *syncedFile) afterPowerCut(prefix string, image dirImage) dirImage {
	for name, child := range f.names {
		if child.info.IsDir() {
			image[prefix+name+"/"] = ""
			child.afterPowerCut(prefix+name+"/", image)
		} else if prefix+name != "lock" {
			image[prefix+name] = child.bytes
		}
	}
	return image
}

// stoppedSurvivor is a stopped node with the group "notes".
type stoppedSurvivor struct {
	*rig
	config   RecoverConfig
	groupDir string
	original dirImage // of groupDir
}

func newStoppedSurvivor(t *testing.T) *stoppedSurvivor {
	r := newRig(t, newSharedWorld().driver())
	n := r.form(1)[0]
	info := r.create(n, "notes", 1)
	r.propose(n, "notes", "kept")
	r.stop("n1")
	s := &stoppedSurvivor{rig: r, groupDir: filepath.Join(n.dir, "groups", info.ID.String())}
	s.config = RecoverConfig{DataDir: n.dir, Group: "notes", Peers: []NodeID{"n1"}, AcceptLoss: true, Engines: map[string]EngineDriver{"raft": r.driver}}
	homes, _ := filepath.Glob(filepath.Join(s.groupDir, "replica", "machine-*"))
	r.must(os.WriteFile(filepath.Join(homes[0], "data"), []byte("the machine's own"), 0o600))
	s.original = imageOf(t, s.groupDir)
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

// checkRecovered checks that the replica is recovered once, and that the original is beside it.
func (s *stoppedSurvivor) checkRecovered(t *testing.T, incarnation uint32) {
	t.Helper()
	beside, _ := filepath.Glob(s.groupDir + ".*")
	if len(beside) != 1 || !maps.Equal(imageOf(t, beside[0]), s.original) {
		t.Errorf("the original is not the only thing beside the replica: %v", beside)
	}
	now := imageOf(t, s.groupDir)
	if got := s.incarnation(); got != incarnation || now[path.Join("replica/engine", recoveredFile)] == "" || now["replica/engine/state"] == "" {
		t.Errorf("incarnation %d, want %d, with the files %q", got, incarnation, now)
	}
}

// At each sync of a recovery, either all earlier writes survive or only the synced ones.
func TestRecoverSurvivesAPowerCutAtAnyPoint(t *testing.T) {
	s := newStoppedSurvivor(t)
	dir, disk := s.config.DataDir, &syncedDisk{t: t}
	s.must(filepath.WalkDir(dir, func(name string, _ fs.DirEntry, err error) error { disk.sync(name); return err }))
	var images []dirImage
	cut := func() {
		for _, image := range []dirImage{imageOf(t, dir), disk.find(dir).afterPowerCut("", dirImage{})} {
			if !slices.ContainsFunc(images, func(x dirImage) bool { return maps.Equal(x, image) }) {
				images = append(images, image)
			}
		}
	}
	stop := durable.Watch(func(name string) {
		if strings.HasPrefix(name, dir) {
			cut()
			disk.sync(name)
		}
	})
	_, err := s.recover(nil)
	stop()
	s.must(err)
	if !maps.Equal(imageOf(t, dir), disk.find(dir).afterPowerCut("", dirImage{})) {
		t.Error("the recovery is not durable when it returns")
	}
	cut()
	want, states := s.incarnation(), map[uint32]int{}
	for i, image := range images {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			image.writeTo(t, dir)
			if _, err := s.recover(func(c *RecoverConfig) { c.DryRun = true }); err != nil {
				t.Errorf("a dry run: %v", err)
			}
			if _, err := s.recover(nil); err != nil {
				t.Fatal(err)
			}
			s.checkRecovered(t, want)

			image.writeTo(t, dir)
			if got := s.read(s.start("n1"), "notes"); got != "kept" {
				t.Errorf("the node that starts after the power cut has %q", got)
			}
			s.stop("n1")
			states[s.incarnation()]++
			if s.incarnation() != 0 {
				s.checkRecovered(t, want)
			} else if beside, _ := filepath.Glob(s.groupDir + ".*"); len(beside) > 0 || imageOf(t, s.groupDir)["replica/engine/"+recoveredFile] != "" {
				t.Errorf("the replica is half recovered, or has %v beside it", beside)
			}
		})
	}
	if states[0] < 2 || states[want] < 2 {
		t.Errorf("power cuts by the incarnation that they left: %v", states)
	}
}

func TestRecoverChangesNothingInADryRunOrAfterAFailure(t *testing.T) {
	s := newStoppedSurvivor(t)
	// The engine must not reach the original through a link.
	engineDir, elsewhere := filepath.Join(s.groupDir, "replica", "engine"), filepath.Join(s.config.DataDir, "elsewhere")
	s.must(errors.Join(os.Rename(filepath.Join(engineDir, "state"), elsewhere), os.Symlink(elsewhere, filepath.Join(engineDir, "state"))))
	before, failure := imageOf(t, s.config.DataDir), errors.New("the engine fails")
	engineEnds := func(c *RecoverConfig, err error) {
		c.Engines = map[string]EngineDriver{"raft": {Recover: func(_ context.Context, c EngineConfig, _ []Member) (RecoverReport, error) {
			report := RecoverReport{Last: 7, UnusableEntries: 31, DamagedSnapshots: 2, EndUnknown: true}
			return report, errors.Join(err, os.WriteFile(filepath.Join(c.Dir, "state"), nil, 0o600))
		}}}
	}
	for name, tc := range map[string]struct {
		change func(*RecoverConfig)
		want   error
	}{
		"a dry run":                {func(c *RecoverConfig) { engineEnds(c, nil); c.DryRun = true }, nil},
		"the loss is not accepted": {func(c *RecoverConfig) { engineEnds(c, nil); c.AcceptLoss = false }, ErrDenied},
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
	recoverWith := func(peers ...NodeID) uint32 {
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
