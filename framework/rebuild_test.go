package framework_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// wrongNotes is a notes machine that gives wrong answers while its field "wrong" is true.
type wrongNotes struct {
	notes
	wrong *atomic.Bool
}

func (m *wrongNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.notes.Apply(ctx, b, results)
	if m.wrong.Load() {
		results[0].Value = append(results[0].Value, '!')
	}
	return err
}

func checkDivergentMachineIsRebuilt(t *testing.T, r *rig) {
	var wrong atomic.Bool
	tune := r.tune
	r.tune = func(c *NodeConfig) {
		if tune != nil {
			tune(c)
		}
		if c.Name == "n3" {
			c.Machines = func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return &wrongNotes{wrong: &wrong}, nil }, nil
			}
		}
	}
	nodes := r.form(3)
	r.create(nodes[0], "notes", 3)
	said := func(what string) bool {
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		return err == nil && slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, what) })
	}
	wrong.Store(true)
	r.eventually("n3 is quarantined", func() bool {
		r.propose(nodes[0], "notes", "x")
		return said("replica n3 is quarantined")
	})
	r.eventually("another node leads", func() bool {
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		return err == nil && s.Leader != "" && s.Leader != nodes[2].id
	})
	wrong.Store(false)
	for _, n := range nodes[:2] { // one node leads, and the other has to ask the leader
		if err := n.Rebuild(r.ctx(20*time.Second), "notes", "n3"); err != nil {
			t.Fatalf("rebuild through %s: %v", n.name, err)
		}
	}
	r.eventually("n3 serves", func() bool { return !said("quarantined") })
	want := r.read(nodes[0], "notes")
	r.eventually("n3 has the others' state", func() bool {
		a, err := nodes[2].Query(r.ctx(5*time.Second), "notes", service.ReadQuery{Consistency: service.Stale})
		return err == nil && string(a.Value) == want
	})
	s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
	if err != nil {
		t.Fatal(err)
	}
	if err := nodes[0].Rebuild(r.ctx(5*time.Second), "notes", string(s.Leader)); engine.AsError(err).Code != engine.CodeConflict {
		t.Errorf("rebuild of the leader: %v", err)
	}
}
