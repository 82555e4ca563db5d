package framework_test

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// A notesBuild is a build of the machine "notes". Without a checksum it is part of the node's program.
type notesBuild struct {
	sha256, interpreter string
	shouts              bool // it keeps and answers in capitals
	quietly             bool // it answers as it was given all the same
	capture             time.Duration
}

var (
	firstBuild    = notesBuild{sha256: "aaaa", interpreter: "CPython 3.11"}
	sameBuild     = notesBuild{sha256: "bbbb", interpreter: "CPython 3.11"}
	shoutingBuild = notesBuild{sha256: "cccc", interpreter: "CPython 3.11", shouts: true}
	// Nothing that replicas compare tells these apart, and their captures are long.
	heavyBuild = notesBuild{sha256: "dddd", capture: time.Second}
	slyBuild   = notesBuild{sha256: "eeee", capture: time.Second, shouts: true, quietly: true}
)

type builtNotes struct {
	notes
	build notesBuild
}

func (m *builtNotes) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.notes.Open(ctx)
	if m.build.sha256 != "" {
		o.Process = &fsm.Process{SHA256: m.build.sha256, Interpreter: m.build.interpreter}
	}
	return o, err
}

func (m *builtNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	given := b.Entries
	b.Entries = slices.Clone(b.Entries)
	for i, e := range b.Entries {
		if m.build.shouts {
			b.Entries[i].Data = []byte(strings.ToUpper(string(e.Data)))
		}
	}
	err := m.notes.Apply(ctx, b, results)
	if !m.build.quietly {
		given = b.Entries
	}
	for i, e := range given {
		results[i].Value = slices.Clone(e.Data)
	}
	return err
}

func (m *builtNotes) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	time.Sleep(m.build.capture)
	return m.notes.Snapshot(ctx)
}

// buildsRig is a cluster whose group "notes" has executed and compared the commands a and b.
type buildsRig struct {
	*rig
	nodes []*rigNode
	build notesBuild // of the next node that starts
	short sync.Map   // has the names of nodes that are short of memory
}

func withBuilds(t *testing.T, nodes int, first notesBuild, check func(*testing.T, *buildsRig)) {
	for name, driver := range map[string]func() engine.Driver{"raft": raftengine.Driver, "vsr": vsrengine.Driver} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &buildsRig{rig: newRig(t, raftengine.Driver()), build: first}
				r.tune = func(c *NodeConfig) {
					build := r.build
					c.Engines[name] = driver()
					c.Memory = func() service.Room {
						room := service.Room{Limit: "GOMEMLIMIT", Size: 8 << 30, Free: 8 << 30, Reserve: 1 << 30}
						if _, is := r.short.Load(c.Name); is {
							room.Free = 0
						}
						return room
					}
					c.Machines = func(string, string) (fsm.Factory, error) {
						return func(context.Context) (fsm.Machine, error) { return &builtNotes{build: build}, nil }, nil
					}
				}
				r.nodes = r.form(nodes)
				if _, err := r.nodes[0].CreateGroup(r.ctx(15*time.Second), service.GroupSpec{Name: "notes", Engine: name, Machine: "builtin:notes", Replicas: nodes}); err != nil {
					t.Fatal(err)
				}
				r.write("a", "b")
				check(t, r)
			})
		})
	}
}

// write executes commands, and leaves the time to compare them.
func (r *buildsRig) write(commands ...string) {
	for _, c := range commands {
		r.propose(r.nodes[0], "notes", c)
	}
	time.Sleep(10 * time.Second)
}

// restart restarts nodes in turn. One with shoutingBuild must never show its past, not even while it starts.
func (r *buildsRig) restart(build notesBuild, which ...int) {
	r.t.Helper()
	r.build = build
	for _, i := range which {
		r.stop(r.nodes[i].name)
		r.nodes[i] = r.start(r.nodes[i].name)
		if build == shoutingBuild {
			for range 50 {
				if got := r.state(i); strings.HasPrefix(got, "A") {
					r.t.Fatalf("%s answers %q", r.nodes[i].name, got)
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
		time.Sleep(10 * time.Second)
	}
}

// state returns what a node's own replica answers, or the error.
func (r *buildsRig) state(i int) string {
	a, err := r.nodes[i].Query(r.ctx(time.Second), "notes", service.ReadQuery{Consistency: service.Stale, NoForward: true})
	if err != nil {
		return "error: " + err.Error()
	}
	return string(a.Value)
}

func (r *buildsRig) expectState(want string) {
	r.t.Helper()
	for i := range r.nodes {
		if got := r.state(i); got != want {
			r.t.Errorf("%s has %q, expected %q", r.nodes[i].name, got, want)
		}
	}
}

// expectProblems takes "name/severity" for each problem of builds and digests, and returns the texts of all problems.
func (r *buildsRig) expectProblems(want ...string) string {
	r.t.Helper()
	s, err := r.nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
	if err != nil {
		r.t.Fatal(err)
	}
	var got []string
	for _, p := range s.Health.Problems {
		for _, x := range append(p.Covers, service.Symptom{Name: p.Name, Severity: p.Severity}) {
			if x.Name != "leader-down" && !strings.HasPrefix(x.Name, "quorum") {
				got = append(got, x.Name+"/"+string(x.Severity))
			}
		}
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("problems %v, expected %v: %q", got, want, s.Problems)
	}
	return strings.Join(s.Problems, "\n")
}

func (r *buildsRig) accept(through int) {
	r.t.Helper()
	if err := r.nodes[through].Accept(r.ctx(time.Minute), "notes"); err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(10 * time.Second)
}

func (r *buildsRig) snapshot(i int) {
	r.t.Helper()
	if _, err := r.nodes[i].TakeSnapshot(r.ctx(5*time.Second), "notes"); err != nil {
		r.t.Fatal(err)
	}
}

const rewritten = "past-rewritten/critical"

func TestFormerBuildMendsALoneReplica(t *testing.T) {
	withBuilds(t, 1, firstBuild, func(t *testing.T, r *buildsRig) {
		for range 2 {
			r.restart(shoutingBuild, 0)
			if text := r.expectProblems(rewritten); !strings.Contains(text, "checksum from aaaa to cccc") || !strings.Contains(text, "group accept notes") {
				t.Error(text)
			}
		}
		n := r.nodes[0]
		_, proposed := n.Propose(r.ctx(time.Second), "notes", service.Command{Data: []byte("x")})
		_, snapshot := n.TakeSnapshot(r.ctx(time.Second), "notes")
		_, backup := n.BackupHere(r.ctx(time.Second), "notes", io.Discard)
		for _, err := range []error{proposed, snapshot, backup} {
			if err == nil || !strings.Contains(err.Error(), "aaaa to cccc") {
				t.Errorf("expected a refusal with the cause: %v", err)
			}
		}
		r.restart(firstBuild, 0)
		r.expectProblems()
		r.write("c")
		r.expectState("a b c")
	})
}

func TestLastCommandOfALoneReplicaIsCompared(t *testing.T) {
	withBuilds(t, 1, firstBuild, func(_ *testing.T, r *buildsRig) {
		r.snapshot(0)
		r.propose(r.nodes[0], "notes", "c")
		r.restart(shoutingBuild, 0)
		r.expectProblems(rewritten)
	})
}

func TestIdleLoneReplicaLogsNothing(t *testing.T) {
	withBuilds(t, 1, firstBuild, func(t *testing.T, r *buildsRig) {
		before, _ := r.nodes[0].LocalStatus("notes")
		time.Sleep(time.Minute)
		if now, _ := r.nodes[0].LocalStatus("notes"); now.Last != before.Last || now.Digests.Judged != now.Number {
			t.Errorf("the log has grown from %d to %d; %+v", before.Last, now.Last, now.Digests)
		}
	})
}

func TestBuildThatComputesTheSameGoesOn_extended(t *testing.T) {
	withBuilds(t, 3, firstBuild, func(_ *testing.T, r *buildsRig) {
		r.restart(sameBuild, 0, 1, 2)
		r.expectProblems("build-changed/note", "build-changed/note", "build-changed/note") // the machine has no digest
		r.expectState("a b")
		r.accept(0)
		r.expectProblems()

		// The build is now the recorded one, so a later update of the system does not stop the replica.
		r.restart(notesBuild{sha256: sameBuild.sha256, interpreter: "CPython 3.12", shouts: true}, 2)
		r.expectProblems("replay-differs/critical", "interpreters-differ/note")
	})
}

func TestOnlySomeReplicasHaveAnotherBuild_extended(t *testing.T) {
	withBuilds(t, 3, firstBuild, func(t *testing.T, r *buildsRig) {
		r.restart(shoutingBuild, 1, 2)
		r.write("c") // the two must neither be quarantined, nor outvote the third
		if text := r.expectProblems(rewritten, rewritten); !strings.Contains(text, "group rebuild notes n2") {
			t.Error(text)
		}
		if err := r.nodes[1].Accept(r.ctx(5*time.Second), "notes"); engine.AsError(err).Code != engine.CodeConflict {
			t.Errorf("accept: %v", err)
		}
		r.restart(firstBuild, 1)
		if err := r.nodes[0].Rebuild(r.ctx(time.Minute), "notes", "n3"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		r.expectProblems()
		r.expectState("a b c")
	})
}

func TestAcceptGivesAllReplicasOneState_extended(t *testing.T) {
	withBuilds(t, 3, firstBuild, func(t *testing.T, r *buildsRig) {
		r.snapshot(1) // so the replicas rewrite different parts of the past
		r.write("c")
		r.restart(shoutingBuild, 0, 1, 2)
		r.expectProblems(rewritten, rewritten, rewritten)
		s, _ := r.nodes[0].LocalStatus("notes")
		follower := slices.IndexFunc(r.nodes, func(n *rigNode) bool { return n.id != s.Leader })
		if err := r.nodes[0].Rebuild(r.ctx(5*time.Second), "notes", r.nodes[follower].name); engine.AsError(err).Code != engine.CodeConflict {
			t.Errorf("rebuild from a rewritten leader: %v", err)
		}
		r.accept(follower)
		r.write("d")
		want := r.state(0)
		if !strings.HasSuffix(want, " C D") {
			t.Error(want)
		}
		r.build = shoutingBuild
		for i, n := range r.nodes {
			r.expectState(want)
			r.expectProblems()
			r.stop(n.name)
			r.nodes[i] = r.start(n.name)
			time.Sleep(10 * time.Second)
		}
	})
}

func TestReplayThatDiffersWithoutANewProgramServes_extended(t *testing.T) {
	for problem, builds := range map[string][2]notesBuild{
		"replay-differs/critical": {firstBuild, {sha256: firstBuild.sha256, interpreter: "CPython 3.12", shouts: true}},
		"replay-differs/warning":  {{}, {shouts: true}},
	} {
		withBuilds(t, 1, builds[0], func(_ *testing.T, r *buildsRig) {
			r.restart(builds[1], 0)
			r.expectState("A B")
			r.expectProblems(problem)
			r.restart(builds[0], 0)
			r.expectProblems()

			r.restart(builds[1], 0)
			r.snapshot(0) // no replay will show the difference again
			r.restart(builds[1], 0)
			r.expectProblems(problem)
			r.accept(0)
			r.expectProblems()
			r.restart(builds[1], 0)
			r.expectProblems()
		})
	}
}

func TestBuildThatCannotBeComparedIsNoted_extended(t *testing.T) {
	withBuilds(t, 3, firstBuild, func(_ *testing.T, r *buildsRig) {
		r.snapshot(1)
		for range 2 {
			r.restart(sameBuild, 1)
			r.expectProblems("build-changed/note")
			r.expectState("a b")
		}
		r.accept(0)
		r.expectProblems()
		r.restart(sameBuild, 1)
		r.expectProblems()
	})
}

func (r *buildsRig) lead(i int) {
	r.t.Helper()
	n := r.nodes[i]
	r.eventually(n.name+" leads", func() bool { return n.Transfer(r.ctx(time.Minute), "notes", n.name) == nil })
	time.Sleep(3 * time.Second)
}

// expectOwnState restarts a node with heavyBuild, so that it shows what it has stored.
func (r *buildsRig) expectOwnState(i int, want string) {
	r.t.Helper()
	if r.restart(heavyBuild, i); r.state(i) != want {
		r.t.Errorf("%s has %q, expected %q", r.nodes[i].name, r.state(i), want)
	}
}

func TestLeaderTakesNoStateOfAnotherBuild_extended(t *testing.T) {
	leaderKeepsItsState(t, func(*buildsRig) {})
}

func TestLeaderTakesNoStateOfAnotherBuildWithoutANote_long(t *testing.T) {
	for name, then := range map[string]func(*buildsRig){
		"their note has been accepted": func(r *buildsRig) { r.accept(0) },
		"they have the leader's build again, and a snapshot of the other": func(r *buildsRig) {
			r.snapshot(1)
			r.snapshot(2)
			r.restart(heavyBuild, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) { leaderKeepsItsState(t, then) })
	}
}

// leaderKeepsItsState gives the followers another build, and so a note. After "then", the leader takes a snapshot.
func leaderKeepsItsState(t *testing.T, then func(*buildsRig)) {
	withBuilds(t, 3, heavyBuild, func(_ *testing.T, r *buildsRig) {
		r.restart(slyBuild, 1, 2)
		r.lead(0)
		then(r)
		r.lead(0)
		_, err := r.nodes[0].TakeSnapshot(r.ctx(time.Minute), "notes")
		r.must(err)
		r.expectOwnState(0, "a b")
	})
}

func TestLeaderWithAnotherBuildOverwritesNoState_long(t *testing.T) {
	withBuilds(t, 3, heavyBuild, func(t *testing.T, r *buildsRig) {
		r.restart(slyBuild, 1, 2)
		r.lead(1)
		if err := r.nodes[0].Rebuild(r.ctx(time.Minute), "notes", "n1"); engine.AsError(err).Code != engine.CodeConflict {
			t.Errorf("a rebuild: %v", err)
		}
		aside := func() bool { s, _ := r.nodes[0].LocalStatus("notes"); return s.Machine.Aside }
		r.short.Store("n1", true)
		r.eventually("n1 stands aside", aside)
		r.write("c")
		_, err := r.nodes[1].TakeSnapshot(r.ctx(time.Minute), "notes")
		r.must(err)
		time.Sleep(time.Minute)
		r.short.Clear()
		r.eventually("n1 comes back", func() bool { return !aside() })
		r.expectOwnState(0, "a b c")

		r.lead(1)
		r.accept(0)
		r.must(r.nodes[0].Rebuild(r.ctx(time.Minute), "notes", "n1"))
		r.expectOwnState(0, "A B C")
	})
}
