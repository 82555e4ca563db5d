package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestOtherBuildsAreChecked_long(t *testing.T) {
	changing := func(engine, kind string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: kind})...)
		p.Length = time.Second
		return p
	}
	for _, x := range [][2]string{{"raft", operator.SameBuildKind}, {"vsr", operator.WrongBuildKind}, {"raft", operator.NewBuildKind}, {"vsr", operator.NewBuildKind}} {
		t.Run(x[0]+"/"+x[1], func(t *testing.T) { expect(t, "", changing(x[0], x[1])) })
	}
	for fault, x := range map[string]struct{ kind, check string }{
		"the checksum never changes":  {operator.WrongBuildKind, operator.RewriteHidden},
		"the digest has the checksum": {operator.SameBuildKind, operator.RebuildServes},
	} {
		t.Run(fault, func(t *testing.T) {
			expect(t, x.check, changing("vsr", x.kind, plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Builds()...)
		})
	}
}

func TestStatesOfOtherBuildsAreChecked_long(t *testing.T) {
	mixed := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: operator.MixedBuildKind})...)
		p.Length = time.Second
		return p
	}
	expect(t, "", mixed("raft"))
	expect(t, operator.OwnStateKept, mixed("vsr", plan.Step{Kind: "the checksum never changes", At: plan.BeforeStart}), planted.Builds()...)
}
