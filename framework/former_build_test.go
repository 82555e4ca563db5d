package framework_test

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// filedNotes is a durable builtNotes, whose states are compared.
type filedNotes struct {
	builtNotes
	file string
}

type notesFile struct {
	Host  []byte
	Notes [][]byte
}

func (m *filedNotes) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.builtNotes.Open(ctx)
	m.file = filepath.Join(fsm.Dir(ctx), "notes")
	var stored notesFile
	if text, missing := os.ReadFile(m.file); missing == nil {
		err = json.Unmarshal(text, &stored)
	}
	o.Capabilities.Durable, o.Capabilities.CanonicalSnapshots, o.Host, m.kept = true, true, stored.Host, stored.Notes
	return o, err
}

func (m *filedNotes) store(host []byte) error {
	text, err := json.Marshal(notesFile{host, m.kept})
	return cmp.Or(err, os.WriteFile(m.file, text, 0o600))
}

func (m *filedNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	return cmp.Or(m.builtNotes.Apply(ctx, b, results), m.store(b.Host))
}

func (m *filedNotes) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	return cmp.Or(m.builtNotes.Restore(ctx, info, r), m.store(info.Host))
}

// withKeptFiles has "a b" on n1 to n3, which have since got a build that would store "A B" and answer the same. n4 and n5 are empty.
func withKeptFiles(t *testing.T, test func(*testing.T, *buildsRig)) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := &buildsRig{rig: newRig(t, driver), build: firstBuild}
		r.tune = func(c *NodeConfig) {
			build := r.build
			c.Tick = time.Second
			c.Machines = func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) {
					return &filedNotes{builtNotes: builtNotes{build: build}}, nil
				}, nil
			}
		}
		r.nodes = r.form(3)
		r.create(r.nodes[0], "notes", 3)
		r.write("a", "b")
		r.restart(notesBuild{sha256: "ffff", shouts: true, quietly: true}, 0, 1, 2)
		for _, name := range []string{"n4", "n5"} {
			n := r.start(name)
			r.must(n.Join(r.ctx(time.Minute), r.nodes[0].Cluster()))
			r.registered(n)
			r.nodes = append(r.nodes, n)
		}
		test(t, r)
	})
}

func (r *buildsRig) awaitState(i int, want string) {
	r.t.Helper()
	r.eventually("the replica has a state", func() bool { return slices.Contains([]string{"a b", "A B"}, r.state(i)) })
	if got := r.state(i); got != want {
		r.t.Fatalf(mark.Unsafe+"%s has %q, expected %q", r.nodes[i].name, got, want)
	}
}

func TestANewReplicaGetsTheFormerBuildsState(t *testing.T) {
	withKeptFiles(t, func(t *testing.T, r *buildsRig) {
		r.restart(r.build, 0, 1, 2) // the replicas remember the change
		r.must(r.nodes[0].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}))
		r.awaitState(3, "a b")
	})
}

func TestARecoveryGetsTheFormerBuildsState(t *testing.T) {
	withKeptFiles(t, func(t *testing.T, r *buildsRig) {
		r.stop("n2")
		r.must(RecoverGroup(t.Context(), RecoverConfig{
			DataDir: r.nodes[1].dir, Group: "notes", Peers: []engine.NodeID{"n2"}, AcceptLoss: true,
			Engines: map[string]engine.Driver{"raft": r.driver}, Out: io.Discard,
		}))
		r.nodes[1] = r.start("n2")
		r.awaitState(1, "a b")
		r.eventually("the catalogue has the recovery, which calls off any move", func() bool {
			s, err := r.nodes[0].GroupStatus(r.ctx(time.Minute), "notes")
			return err == nil && s.Incarnation > 0
		})
		r.must(r.nodes[0].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}))
		r.awaitState(3, "a b")
	})
}

// With force, the new replicas replay the log.
func TestReplaysDoNotOutvoteTheFormerBuildsState(t *testing.T) {
	withKeptFiles(t, func(t *testing.T, r *buildsRig) {
		ctx, first := r.ctx(time.Hour), r.nodes[0]
		r.must(first.Replace(ctx, "notes", "n2", "n4", true))
		r.awaitState(3, "A B")
		r.must(first.Replace(ctx, "notes", "n3", "n5", true))
		r.awaitState(4, "A B")
		r.restart(r.build, 3, 4)
		_, err := first.CheckStates(ctx, "notes")
		r.must(err)
		if rep, _ := first.DrainNode(r.ctx(time.Minute), service.DrainRequest{Node: "n1"}); rep.Done {
			t.Error(mark.Unsafe + "the last true replica was drained")
		}
		if got := r.state(0); got != "a b" {
			t.Errorf(mark.Unsafe+"the last true replica answers %q", got)
		}
	})
}

// loseServer replaces n3 by an empty server with a build, and returns when its replica votes.
func (r *buildsRig) loseServer(newName string, build notesBuild) {
	r.t.Helper()
	r.stop("n3")
	r.must(os.RemoveAll(r.nodes[2].dir))
	r.build = build
	r.nodes[2] = r.start(newName)
	r.must(r.nodes[2].Join(r.ctx(time.Minute), r.nodes[0].Cluster()))
	r.registered(r.nodes[2])
	r.must(r.nodes[0].Replace(r.ctx(5*time.Minute), "notes", "n3", newName, false))
}

func TestARepairReplaysNothingWithAnotherBuild_extended(t *testing.T) {
	for _, name := range []string{"n4", "n3"} {
		t.Run(name, func(t *testing.T) {
			withBuilds(t, 3, firstBuild, func(t *testing.T, r *buildsRig) {
				if name == "n3" { // an older snapshot must not be used either
					for _, n := range r.nodes {
						_, err := n.TakeSnapshot(r.ctx(time.Minute), "notes")
						r.must(err)
					}
				}
				r.write("c")
				r.loseServer(name, notesBuild{sha256: "ffff", shouts: true, quietly: true})
				r.expectState("a b c")
			})
		})
	}
}

func TestARepairWithTheSameBuildKeepsTheLog_extended(t *testing.T) {
	withBuilds(t, 3, firstBuild, func(t *testing.T, r *buildsRig) {
		r.loseServer("n4", firstBuild)
		if s, err := r.nodes[2].LocalStatus("notes"); err != nil || s.Snapshot != 0 {
			t.Errorf("the new replica has a snapshot at %d: %v", s.Snapshot, err)
		}
	})
}
