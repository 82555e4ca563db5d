package framework_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// sealless is an engine that loses seals while the flag is set.
type sealless struct {
	engine.Engine
	flag *atomic.Bool
}

func (e sealless) Propose(batch []engine.Proposal) {
	if _, seal := eras.SealOf(&engine.Entry{Kind: batch[0].Kind, Data: batch[0].Data}); !seal || !e.flag.Load() {
		e.Engine.Propose(batch)
	}
}

// decideOnly restarts the members, and takes a switch as far as its decision. The result lets it go on.
func (r *switchRig) decideOnly(q service.SwitchRequest) (goOn func()) {
	held := new(atomic.Bool)
	held.Store(true)
	start := startEngine(func(ctx context.Context, _, _ string, d engine.Driver, c engine.Config) (engine.Engine, error) {
		e, err := d.New(ctx, c)
		if err != nil || c.Group.Name != "g" || !strings.HasSuffix(c.Dir, "engine") {
			return e, err
		}
		return sealless{e, held}, nil
	})
	r.around.Store(&start)
	r.restartMembers()
	r.settle()
	_, err := r.ask(q)
	r.must(err)
	for _, name := range []string{"n1", "n2", "n3"} {
		eventually.NoError(r.t, name+" knows of the decision", func() error {
			if groups, err := r.nodes[name].Node.Groups(r.t.Context()); err != nil || !groups[0].Decided() {
				return fmt.Errorf("%v, %+v", err, groups)
			}
			return nil
		})
	}
	return func() { held.Store(false) }
}

func (r *switchRig) restartMembers() {
	r.stopMembers()
	for _, name := range []string{"n1", "n2", "n3"} {
		r.start(name)
	}
}

func TestDecidedSwitchEndsAfterARestartOfAll_extended(t *testing.T) {
	for durability, want := range map[string]string{"disk": "vsr", "memory": "raft"} {
		t.Run(durability, func(t *testing.T) {
			switching(t, plainKV, func(t *testing.T, r *switchRig) {
				goOn := r.decideOnly(service.SwitchRequest{Engine: "vsr", Durability: durability})
				r.around.Store(nil)
				r.restartMembers()
				goOn()
				r.add()
				time.Sleep(30 * time.Second) // a leader waits so long for the new engine
				if s := r.settle(); s.Engine != want || (s.CalledOff != "") != (want == "raft") {
					t.Errorf("the group runs on %s; called off: %q", s.Engine, s.CalledOff)
				}
				r.switchTo(service.SwitchRequest{Engine: "guarded", Durability: durability})
				r.settle()
			})
		})
	}
}

func TestSurvivorThatMissedSwitchesIsStartedFirst_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		goOn := r.decideOnly(service.SwitchRequest{Engine: "vsr"})
		r.Stop(r.nodes["n1"])
		goOn()
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		for _, op := range []engine.ChangeOp{engine.AddLearner, engine.Remove} { // each makes the terms leap
			r.must(r.admin().ChangeMembership(t.Context(), "g", service.ChangeRequest{Op: op, Node: "n4"}))
		}
		lost, err := r.admin().GroupStatus(t.Context(), "g")
		r.must(err)
		r.Stop(r.nodes["n2"])
		r.Stop(r.nodes["n3"])
		r.start("n1")
		r.await("n1", "n1 is in the new era", func(s service.ReplicaStatus) bool { return s.Era.Number == 1 })
		r.Stop(r.nodes["n1"])
		if s := r.goOnWith("it goes on from era 0", "n1"); s.Engine != "raft" || s.Term <= lost.Term {
			t.Errorf("the group runs on %s in term %d, and was in term %d", s.Engine, s.Term, lost.Term)
		}
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		r.settle()
	})
}
