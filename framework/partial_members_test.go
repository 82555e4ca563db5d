package framework_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/runner"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/testkit/partial"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// erasRig has the group "notes" on an engine with fixed members, on the nodes from n2 on. The system group is on n1 alone,
// which never fails.
type erasRig struct {
	partialRig
	n     *rigNode
	nodes map[string]*rigNode
	info  service.GroupInfo
	notes []string
}

// onFixedEngines runs a test on the kit's Paxos, and on a raft that cannot transfer its leadership either.
func onFixedEngines(t *testing.T, replicas int, more func(*NodeConfig), test func(*erasRig)) {
	for _, name := range []string{"paxos", "partial"} {
		t.Run(name, func(t *testing.T) {
			tune := func(c *NodeConfig) {
				c.Engines["paxos"], c.Engines["vsr"] = runner.Driver(paxos.Spec), vsrengine.Driver()
				if more != nil {
					more(c)
				}
			}
			withPartialEngine(t, "aaaaaaaaa", tune, func(p partialRig) { test(newErasRig(p, name, replicas)) })
		})
	}
}

func newErasRig(p partialRig, engineName string, replicas int) *erasRig {
	r := &erasRig{partialRig: p, n: p.form(1)[0], nodes: map[string]*rigNode{}}
	r.must(r.n.SetAutoMoves(r.ctx(time.Minute), false))
	spec := service.GroupSpec{Name: "notes", Engine: engineName, Machine: "builtin:notes", Replicas: replicas}
	for i := range replicas {
		spec.Nodes = append(spec.Nodes, r.join(fmt.Sprint("n", i+2)).id)
	}
	var err error
	r.info, err = r.n.CreateGroup(r.ctx(time.Minute), spec)
	r.must(err)
	r.write()
	return r
}

func (r *erasRig) join(name string) *rigNode {
	r.t.Helper()
	n := r.start(name)
	r.must(n.Join(r.ctx(15*time.Second), r.n.Cluster()))
	r.registered(n)
	r.nodes[name] = n
	return n
}

func (r *erasRig) kill(name string) {
	r.stop(name)
	r.miss(r.nodes[name])
}

func (r *erasRig) write() {
	r.t.Helper()
	r.notes = append(r.notes, fmt.Sprint(len(r.notes)))
	r.propose(r.n, "notes", r.notes[len(r.notes)-1])
}

func (r *erasRig) change(op engine.ChangeOp, node string) error {
	return r.n.ChangeMembership(r.ctx(2*time.Minute), "notes", service.ChangeRequest{Op: op, Node: node})
}

func (r *erasRig) replace(from, to string) error {
	return r.n.Replace(r.ctx(2*time.Minute), "notes", from, to, false)
}

// expectMembers waits until the given nodes are the group's only replicas, all work, and each has every note.
func (r *erasRig) expectMembers(names ...string) {
	r.t.Helper()
	r.write()
	r.eventually(fmt.Sprint("the members are ", names), func() bool {
		s := r.status(r.n, "notes")
		var have []string
		for _, replica := range s.Replicas {
			have = append(have, replica.Name)
		}
		slices.Sort(have)
		isWell := !slices.ContainsFunc(s.Health.Problems, func(p service.Problem) bool { return p.Severity != service.Note })
		return slices.Equal(have, names) && s.Health.Working == len(names) && isWell
	})
	for _, name := range names {
		r.eventually(name+" has every note", func() bool {
			a, err := r.nodes[name].Query(r.ctx(15*time.Second), "notes", service.ReadQuery{Consistency: service.Stale})
			return err == nil && string(a.Value) == strings.Join(r.notes, " ")
		})
	}
}

func (r *erasRig) leader() string {
	id := r.leaderOf(r.n, "notes")
	for name, n := range r.nodes {
		if n.id == id {
			return name
		}
	}
	return ""
}

func TestFixedMembersAreReplacedOneAfterTheOther_extended(t *testing.T) {
	onFixedEngines(t, 3, nil, func(r *erasRig) {
		for _, c := range [][2]string{{"n2", "n5"}, {"n3", "n6"}, {"n4", "n7"}} {
			r.kill(c[0])
			r.write()
			r.join(c[1])
			r.must(r.replace(c[0], c[1]))
			r.write()
		}
		r.expectMembers("n5", "n6", "n7")
		for _, name := range []string{"n8", "n9"} {
			r.join(name)
			r.must(r.change(engine.Promote, name))
		}
		r.expectMembers("n5", "n6", "n7", "n8", "n9")
		r.kill("n5")
		r.kill("n6")
		r.write()
		r.must(r.change(engine.Remove, "n5"))
		r.must(r.change(engine.Remove, "n6"))
		r.expectMembers("n7", "n8", "n9")
	})
}

func TestLeaderWithFixedMembersIsDrained_extended(t *testing.T) {
	onFixedEngines(t, 3, nil, func(r *erasRig) {
		r.nodes["n1"] = r.n // the only node that is free
		leader := r.leader()
		r.drainAll(r.n, service.DrainRequest{Node: leader})
		r.expectMembers(slices.DeleteFunc([]string{"n1", "n2", "n3", "n4"}, func(name string) bool { return name == leader })...)
	})
}

func TestSingleReplicaWithFixedMembersMovesAndReturns_extended(t *testing.T) {
	onFixedEngines(t, 1, nil, func(r *erasRig) {
		r.join("n3")
		r.refused("the only voter", r.change(engine.Remove, "n2"), engine.ErrWouldLoseQuorum, "only voter")
		r.must(r.replace("n2", "n3"))
		r.expectMembers("n3")
		r.must(r.replace("n3", "n2")) // it still has the files of its first replica
		r.expectMembers("n2")
	})
}

// withoutRoom is an engine that stores no snapshot while a flag is set.
type withoutRoom struct {
	engine.Engine
	isFull *atomic.Bool
}

func (e withoutRoom) Snapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	if e.isFull.Load() {
		return errors.New("no room")
	}
	return e.Engine.Snapshot(ctx, at, payload)
}

func TestSingleReplicaWithFixedMembersWaitsForItsJoinerOrStays_long(t *testing.T) {
	var isFull atomic.Bool
	small := func(c *NodeConfig) {
		for name, d := range c.Engines {
			if start := d.New; c.Name == "n3" && name != "raft" {
				d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
					e, err := start(ctx, c)
					return withoutRoom{e, &isFull}, err
				}
				c.Engines[name] = d
			}
		}
	}
	onFixedEngines(t, 1, small, func(r *erasRig) {
		r.join("n3")
		isFull.Store(true)
		moveHalfway := func() {
			err := r.n.Replace(r.ctx(time.Minute), "notes", "n2", "n3", false) // longer than a move waits for a broken replica
			if !errors.Is(err, engine.ErrMaybe) {
				r.t.Fatalf("got %v", err)
			}
			r.write()
		}
		moveHalfway()
		r.must(r.change(engine.Remove, "n3"))
		r.expectMembers("n2")
		moveHalfway()
		isFull.Store(false)
		r.expectMembers("n3")
	})
}

func TestSingleReplicaWithFixedMembersGrowsAsAdvised_extended(t *testing.T) {
	withPartialEngine(t, "aaaaa", nil, func(r partialRig) {
		n := r.form(3)[0]
		_, err := n.CreateGroup(r.ctx(time.Minute), partialSpec("notes"))
		r.must(err)
		for _, name := range []string{"n3", "n2"} {
			r.drainAll(n, service.DrainRequest{Node: name, Shrink: true})
			r.stop(name)
		}
		r.joinAll(n, "n4", "n5")
		problems := r.awaitProblem(n, "group-too-small", "diarchy group promote notes").Problems
		advice := problems[slices.IndexFunc(problems, func(p service.Problem) bool { return strings.Contains(p.Text, "promote") })].Command
		promote := service.ChangeRequest{Op: engine.Promote, Node: strings.TrimPrefix(advice, "diarchy group promote notes ")}
		r.must(n.ChangeMembership(r.ctx(time.Minute), "notes", promote))
		r.awaitPlace(n, "notes", "AAA")
	})
}

// It must vote without another change, which the two others could not make once one of them has died.
func TestMemberThatHasMissedAChangeFoundsTheEra_extended(t *testing.T) {
	onFixedEngines(t, 3, nil, func(r *erasRig) {
		r.join("n5")
		r.kill("n2")
		r.write()
		r.must(r.n.Replace(r.ctx(2*time.Minute), "notes", "n3", "n5", true))
		r.write()
		r.kill("n4")
		r.nodes["n2"] = r.start("n2")
		r.write()
		r.nodes["n4"] = r.start("n4")
		r.expectMembers("n2", "n4", "n5")
		if era := r.status(r.n, "notes").Era.Number; era != 1 {
			r.t.Errorf("the group is in era %d", era)
		}
	})
}

func TestSwitchGoesOnWithoutAMinorityOfFixedMembers_extended(t *testing.T) {
	for _, to := range []string{"raft", "vsr"} {
		t.Run(to, func(t *testing.T) {
			onFixedEngines(t, 3, nil, func(r *erasRig) {
				r.kill("n2")
				r.write()
				_, err := r.n.Purge(r.ctx(time.Minute), "notes", false)
				r.refused("a purge", err, engine.ErrConflict, "every member must take part")
				_, err = r.n.SwitchEngine(r.ctx(time.Minute), "notes", service.SwitchRequest{Engine: to, Wait: true})
				r.must(err)
				r.write()
				r.nodes["n2"] = r.start("n2")
				r.expectMembers("n2", "n3", "n4")
			})
		})
	}
}

func TestReplicaWithoutItsFilesIsReplacedInPlace_extended(t *testing.T) {
	onFixedEngines(t, 3, nil, func(r *erasRig) {
		for _, lost := range [][]string{{"groups/ID/replica"}, {"groups/ID"}, {"groups/ID", "catalogue.json"}} {
			r.kill("n2")
			for _, name := range lost {
				r.must(os.RemoveAll(filepath.Join(r.nodes["n2"].dir, strings.Replace(name, "ID", r.info.ID.String(), 1))))
			}
			r.write()
			r.nodes["n2"] = r.start("n2")
			r.eventually("the advice", func() bool {
				return slices.ContainsFunc(r.health(r.n).Problems, func(p service.Problem) bool { return p.Command == "diarchy group replace notes n2 n2" })
			})
			r.must(r.replace("n2", "n2"))
			r.expectMembers("n2", "n3", "n4")
		}
	})
}

func TestLostNodeWithFixedMembersIsReplacedAutomatically_extended(t *testing.T) {
	onFixedEngines(t, 3, func(c *NodeConfig) { c.ReplaceAfter = 2 * time.Second }, func(r *erasRig) {
		r.nodes["n1"] = r.n
		r.kill("n3")
		r.expectMembers("n1", "n2", "n4")
	})
}

func TestChangeOfFixedMembersNeedsAWorkingMajority_extended(t *testing.T) {
	onFixedEngines(t, 3, nil, func(r *erasRig) {
		r.kill("n2")
		r.write()
		r.expectQuiet(r.n, func() {
			r.refused("remove", r.change(engine.Remove, "n3"), engine.ErrWouldLoseQuorum, "only 1 of the 2 voters")
			r.refused("replace", r.replace("n3", "n1"), engine.ErrWouldLoseQuorum, "without the new one")
			r.refused("add-learner", r.change(engine.AddLearner, "n1"), engine.ErrUnsupported, "'diarchy group promote notes NODE' adds a node as a voter")
			r.refused("demote", r.change(engine.Demote, "n3"), engine.ErrUnsupported, "has no learners")
		})
	})
}

func TestChangeOfFixedMembersWaitsForAMemberThatIsAboutToWork_extended(t *testing.T) {
	withPartialEngine(t, "aaaa", nil, func(p partialRig) {
		r := newErasRig(p, "partial", 3)
		follower := map[bool]string{true: "n2", false: "n3"}[r.leader() != "n2"]
		r.stop(follower)
		grown := make(chan error, 1)
		go func() { grown <- r.change(engine.Promote, "n1") }()
		time.Sleep(health.SilenceMax / 4)
		r.start(follower)
		r.must(<-grown)
	})
}

func TestJoinerThatCannotStartTheEngineIsGivenUp_extended(t *testing.T) {
	broken := func(c *NodeConfig) {
		for name, d := range c.Engines {
			if c.Name == "n5" && name != "raft" {
				d.New = func(context.Context, engine.Config) (engine.Engine, error) { return nil, errors.New("no way") }
				c.Engines[name] = d
			}
		}
	}
	onFixedEngines(t, 3, broken, func(r *erasRig) {
		r.join("n5")
		if err := r.replace("n2", "n5"); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "n5 cannot start the new engine: no way") {
			r.t.Errorf("got %v", err)
		}
		r.expectMembers("n2", "n3", "n4")
	})
}

// The survivor knows nothing of the era in which the others have gone on.
func TestMemberThatHasMissedAChangeIsRecoveredAlone_extended(t *testing.T) {
	recovers := partial.Driver(raftengine.Driver(), partial.All, func(err error) { t.Error(err) })
	recovers.Recover = raftengine.Driver().Recover
	withPartialEngine(t, "aaaaa", nil, func(p partialRig) {
		r := newErasRig(p, "partial", 3)
		r.join("n5")
		r.kill("n2")
		r.must(r.n.Replace(r.ctx(2*time.Minute), "notes", "n3", "n5", true))
		lastTerm := r.status(r.n, "notes").Term
		for _, name := range []string{"n3", "n4", "n5"} {
			r.kill(name)
		}
		recoverWith := func(peers ...engine.NodeID) error {
			return RecoverGroup(r.ctx(time.Minute), RecoverConfig{
				DataDir: r.nodes["n2"].dir, Group: "notes", Peers: peers, AcceptLoss: true, Out: io.Discard,
				Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "partial": recovers},
			})
		}
		r.refused("two survivors", recoverWith(r.nodes["n2"].id, r.nodes["n4"].id), engine.ErrConflict, "only one survivor")
		r.must(recoverWith(r.nodes["n2"].id))
		r.nodes["n2"] = r.start("n2")
		r.eventually("the group serves", func() bool { s := r.status(r.n, "notes"); return s.Incarnation > 0 && s.Health.Serves })
		if term := r.status(r.n, "notes").Term; term <= lastTerm {
			t.Errorf("the term has fallen from %d to %d", lastTerm, term)
		}
		r.nodes["n5"] = r.start("n5")
		r.must(r.change(engine.Promote, "n5"))
	})
}

func TestJoinerThatCannotRunTheMachineIsReported_long(t *testing.T) {
	broken := func(c *NodeConfig) {
		if c.Name == "n5" {
			c.Machines = func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return nil, errors.New("no way") }, nil
			}
		}
	}
	onFixedEngines(t, 3, broken, func(r *erasRig) {
		r.join("n5")
		if err := r.replace("n2", "n5"); !errors.Is(err, engine.ErrMaybe) || !strings.Contains(err.Error(), "have changed, but the new replica n5") {
			r.t.Errorf("got %v", err)
		}
		r.refused("growth", r.change(engine.Promote, "n2"), engine.ErrWouldLoseQuorum, "without the new one")
		r.must(r.replace("n5", "n2"))
		r.expectMembers("n2", "n3", "n4")
	})
}
