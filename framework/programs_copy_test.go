package framework_test

import (
	"bytes"
	"errors"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func (r *deployRig) createFrom(n *rigNode, spec service.GroupSpec, source string) (service.GroupInfo, error) {
	return n.CreateGroupFrom(r.ctx(time.Minute), spec, "sign-up", source)
}

// distinctPrograms returns how many files a node's store has, if links to one file count once.
func (r *deployRig) distinctPrograms(n *rigNode) (count int) {
	var seen []os.FileInfo
next:
	for _, file := range programFiles(n) {
		info, err := os.Stat(file)
		r.must(err)
		for _, other := range seen {
			if os.SameFile(info, other) {
				continue next
			}
		}
		seen = append(seen, info)
	}
	return len(seen)
}

func TestGroupFromAnotherOutlivesIt_extended(t *testing.T) {
	onDeployRigs(t, 4, func(t *testing.T, r *deployRig) {
		sent, err := r.put(ann, "notes", "first")
		r.must(err)
		source, err := r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{
			Name: "notes", Machine: sent.Machine, Nodes: []engine.NodeID{"n1", "n2", "n3"},
			Quota: 1 << 20, OnCrash: service.Skip, Limits: service.Limits{Sessions: 7},
		})
		r.must(err)
		r.propose(r.nodes[0], "notes", "a secret")
		r.must(os.RemoveAll(r.nodes[3].dir + "/programs")) // the node that is asked must fetch it

		got, err := r.createFrom(r.nodes[3], service.GroupSpec{Name: "tenant"}, "notes")
		r.must(err)
		want := source.GroupSpec
		if want.Name, want.Nodes = "tenant", nil; !reflect.DeepEqual(got.GroupSpec, want) {
			t.Errorf("the settings are %+v, expected %+v", got.GroupSpec, want)
		}
		for _, n := range r.nodes {
			if files, distinct := len(programFiles(n)), r.distinctPrograms(n); files != 2 || distinct != 1 {
				t.Errorf("%s has %d names for %d files, expected 2 for 1", n.name, files, distinct)
			}
		}

		r.must(r.nodes[0].DestroyGroup(r.ctx(time.Minute), "notes", "notes"))
		time.Sleep(5 * programGrace)
		for i := range r.nodes {
			if files := programFiles(r.restart(i)); len(files) != 1 {
				t.Errorf("%s has %v", r.nodes[i].name, files)
			}
		}
		rec, err := r.nodes[0].Propose(r.ctx(time.Minute), "tenant", service.Command{Data: []byte("its own")})
		if err != nil || rec.Token.Number != 1 {
			t.Errorf("its first command: %+v, %v", rec, err)
		}
	})
}

func TestGroupFromAnotherMayBeRepeated_extended(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		first := r.deploy("first")
		spec := service.GroupSpec{Name: "tenant", Replicas: 1}
		errs := make(chan error)
		for _, n := range r.nodes {
			go func() { _, err := r.createFrom(n, spec, "notes"); errs <- err }()
		}
		for range r.nodes {
			r.must(<-errs)
		}
		second := r.deploy("second")
		if again, err := r.createFrom(r.nodes[1], spec, "notes"); err != nil || again.Machine != first {
			t.Errorf("after an upgrade of the source: %+v, %v", again, err)
		}
		if later, err := r.createFrom(r.nodes[2], service.GroupSpec{Name: "later"}, "notes"); err != nil || later.Machine != second {
			t.Errorf("a new group after that: %+v, %v", later, err)
		}

		_, err := r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "plain", Machine: "builtin:notes"})
		r.must(err)
		bundle, toy := toyMaker.Bundle("toy", "1", "a toy")
		_, err = r.nodes[0].PutProgram(r.ctx(time.Minute), "toy", "", bytes.NewReader(bundle))
		r.must(err)
		_, err = r.nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "toy", Machine: toy})
		r.must(err)
		for _, c := range []struct {
			spec   service.GroupSpec
			source string
			want   error
		}{
			{service.GroupSpec{Name: "tenant", Replicas: 3}, "notes", engine.ErrConflict},
			{service.GroupSpec{Name: "tenant", Quota: 1 << 20}, "notes", engine.ErrConflict},
			{service.GroupSpec{Name: "tenant", OnCrash: service.Skip}, "notes", engine.ErrConflict},
			{service.GroupSpec{Name: "plain"}, "notes", engine.ErrConflict},
			{service.GroupSpec{Name: "toy"}, "notes", engine.ErrConflict},
			{service.GroupSpec{Name: "new"}, "none", engine.ErrNoSuchGroup},
			{service.GroupSpec{Name: "new"}, "system", engine.ErrInvalid},
			{service.GroupSpec{Name: "notes"}, "notes", engine.ErrInvalid},
			{service.GroupSpec{Name: "new", Machine: first}, "notes", engine.ErrInvalid},
			{service.GroupSpec{Name: "new", Engine: "none"}, "notes", engine.ErrInvalid},
			{service.GroupSpec{Name: "no name"}, "notes", engine.ErrInvalid},
		} {
			if _, err := r.createFrom(r.nodes[0], c.spec, c.source); !errors.Is(err, c.want) {
				t.Errorf("%+v from %s: %v, expected %v", c.spec, c.source, err, c.want)
			}
		}
		if list, _ := r.nodes[0].Programs(r.ctx(time.Minute), "new"); len(list.Programs) > 0 {
			t.Errorf("a refused request has left %+v", list)
		}
		if _, err := r.createFrom(r.nodes[0], service.GroupSpec{Name: "plain-2"}, "plain"); err != nil {
			t.Errorf("from a machine that was not deployed: %v", err)
		}
	})
}

func TestCopyNeedsAnAllowedKey(t *testing.T) {
	onDeployRigs(t, 4, func(t *testing.T, r *deployRig) {
		first := r.deploy("first")
		if _, err := r.nodes[0].CopyProgram(r.ctx(time.Minute), "tenant", "", "other", first); !errors.Is(err, engine.ErrInvalid) {
			t.Errorf("from a group that does not have it: %v", err)
		}
		r.keys.Store("n2", bob)
		got, err := r.createFrom(r.nodes[0], service.GroupSpec{Name: "tenant"}, "notes")
		if r.must(err); slices.Contains(got.Placed, r.nodes[1].id) {
			t.Error("the group is on a node that has the file, but no longer allows its key")
		}
		for _, n := range r.nodes {
			r.keys.Store(n.name, bob)
		}
		_, err = r.createFrom(r.nodes[0], service.GroupSpec{Name: "late"}, "notes")
		if !errors.Is(err, engine.ErrDenied) || !strings.Contains(err.Error(), "--sign-again") {
			t.Errorf("a key that was removed: %v", err)
		}
		_, err = r.put(bob, "notes", "first")
		r.must(err)
		_, err = r.createFrom(r.nodes[3], service.GroupSpec{Name: "late", Replicas: 4}, "notes") // not from the files of "tenant"
		r.must(err)
		r.propose(r.nodes[0], "late", "hello")
	})
}

func TestCopyOfADamagedProgramIsWhole(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		r.runs(r.deploy("first"), r.nodes...)
		for _, n := range r.nodes[:2] {
			file := programFiles(n)[0]
			bundle, err := os.ReadFile(file)
			r.must(err)
			bundle[len(bundle)-1]++
			r.must(os.WriteFile(file, bundle, 0o600))
		}
		_, err := r.createFrom(r.nodes[0], service.GroupSpec{Name: "tenant", Nodes: []engine.NodeID{"n2"}}, "notes")
		r.must(err)
		r.propose(r.nodes[0], "tenant", "hello")
	})
}

func TestGroupFromAnotherCanBeRetriedWhileANodeIsDown(t *testing.T) {
	onDeployRigs(t, 3, func(t *testing.T, r *deployRig) {
		r.deploy("first")
		r.miss(r.nodes[2])
		_, err := r.createFrom(r.nodes[0], service.GroupSpec{Name: "tenant"}, "notes")
		r.expectError(err, engine.ErrNoQuorum, "only 2 of 3 run")
		_, err = r.createFrom(r.nodes[0], service.GroupSpec{Name: "tenant", Replicas: 5}, "notes")
		r.expectError(err, engine.ErrInvalid, "needs 5 nodes")
	})
}
