package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// exportLocal returns the notes at the end of a replica's export.
func (r *rig) exportLocal(n *rigNode, group string) (string, error) {
	r.t.Helper()
	var file bytes.Buffer
	c := ExportConfig{DataDir: n.dir, Group: group, TempDir: r.t.TempDir(), Engines: map[string]engine.Driver{"raft": r.driver}}
	if _, _, err := ExportLocal(r.t.Context(), c, &file); err != nil {
		return "", err
	}
	x, err := replica.OpenExport(r.t.Context(), bytes.NewReader(file.Bytes()))
	r.must(err)
	m := &notes{}
	p, err := x.Play(r.t.Context(), replica.PlaybackConfig{Machines: func(string) (fsm.Factory, error) {
		return func(context.Context) (fsm.Machine, error) { return m, nil }, nil
	}})
	r.must(err)
	defer p.Close()
	for err == nil {
		_, err = p.Next()
	}
	if err != io.EOF {
		r.t.Fatal(err)
	}
	state, err := m.Query(r.t.Context(), fsm.Query{})
	return string(state), err
}

func (r *rig) expectLocal(n *rigNode, group, want string) {
	r.t.Helper()
	if got, err := r.exportLocal(n, group); err != nil || got != want {
		r.t.Fatalf("%s on %s has %q, %v; want %q", group, n.name, got, err, want)
	}
}

func (r *rig) groupFiles(n *rigNode) map[string]string {
	files := map[string]string{}
	r.must(filepath.WalkDir(filepath.Join(n.dir, "groups"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var content []byte
			content, err = os.ReadFile(path)
			files[path] = string(content)
		}
		return err
	}))
	return files
}

func TestWhatOnlyTheOldSiteHadCanBeExported_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		old, ctx := s.east[0], s.ctx(time.Hour)
		heal := s.cut()
		s.propose(old, "notes", "lost")
		s.create(old, "meanwhile", 3)
		s.propose(old, "meanwhile", "before")
		s.awaitNoObstacle(old, "meanwhile", service.SwitchRequest{Options: otherOptions(driver)})
		_, err := old.SwitchEngine(ctx, "meanwhile", service.SwitchRequest{Options: otherOptions(driver), Wait: true})
		s.must(err)
		s.propose(old, "meanwhile", "after") // its export begins with a snapshot, in a later era
		s.takeOver(s.west[0])
		s.propose(s.west[0], "notes", "two")
		_, err = s.exportLocal(old, "notes")
		s.expectError(err, engine.ErrConflict, "belongs to a node that runs")
		_, err = s.exportLocal(old, "other")
		s.expectError(err, engine.ErrNoSuchGroup, "there are: meanwhile, notes, system")

		heal()
		s.takeBack(s.west[0], eastZones)
		s.awaitPlace(old, "notes", "XYZabc")
		s.eventually("the new replica has caught up", func() bool { return s.healthOf(old).Well })
		s.expectLocal(old, "notes", "one lost")
		s.expectLocal(old, "meanwhile", "before after")

		s.stop(old.name)
		before := s.groupFiles(old)
		_, err = s.exportLocal(old, "notes")
		s.expectError(err, engine.ErrInvalid, ".incarnation-0 (kept)")
		kept, _ := filepath.Glob(filepath.Join(old.dir, "groups", "*.incarnation-0"))
		for _, dir := range kept {
			if found, _ := LocalReplicaAt(dir); found.Group.Name == "notes" {
				s.expectLocal(old, filepath.Base(dir), "one lost")
				s.expectLocal(old, strings.TrimSuffix(filepath.Base(dir), ".incarnation-0"), "one two")
				kept = nil
			}
		}
		if kept != nil || !reflect.DeepEqual(before, s.groupFiles(old)) {
			t.Fatalf("the export has changed files, or notes is none of %q", kept)
		}
	})
}

// awaitNoObstacle waits until a switch can begin. A new group takes commands before its last replica has started.
func (r *rig) awaitNoObstacle(through *rigNode, group string, q service.SwitchRequest) {
	r.t.Helper()
	q.DryRun = true
	eventually.NoError(r.t, "nothing stands in the way of a switch", func() error {
		rep, err := through.SwitchEngine(r.ctx(time.Minute), group, q)
		if err == nil && len(rep.Obstacles) > 0 {
			err = errors.New(strings.Join(rep.Obstacles, "; "))
		}
		return err
	})
}

// otherOptions returns options to which a group can switch.
func otherOptions(d engine.Driver) map[string]string {
	if d.Features.MemoryMode {
		return map[string]string{"pipeline": "8"}
	}
	return map[string]string{"packed": "true"}
}
