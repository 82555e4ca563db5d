package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

var halfway = []struct{ kind, check, planted string }{
	{operator.NarrowKind, operator.NarrowGivesWay, planted.NoTransfer},
	{operator.FlappingKind, operator.ProbationHolds, planted.HiddenOutages},
	{operator.NoGossipKind, operator.GossipIsNamed, planted.GoneIsDown},
	{operator.NoNamesKind, operator.RestartsAlone, planted.LostAddresses},
}

func halfWorking(engine string, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, steps...)
	p.Length = time.Second
	return p
}

func TestNetworkThatHalfWorks_long(t *testing.T) {
	for _, c := range halfway {
		for _, engine := range []string{"raft", "vsr"} {
			t.Run(c.kind+"/"+engine, func(t *testing.T) { expect(t, "", halfWorking(engine, plan.Step{Kind: c.kind})) })
		}
	}
}

func TestNetworkThatHalfWorksIsChecked_long(t *testing.T) {
	for _, c := range halfway {
		t.Run(c.kind, func(t *testing.T) {
			p := halfWorking("vsr", plan.Step{Kind: c.kind}, plan.Step{Kind: c.planted, At: plan.BeforeStart})
			p.Setup.Groups[0].Options = map[string]string{"suspect_after": "3s"} // so that a narrow link causes no election
			expect(t, c.check, p, planted.Halfway()...)
		})
	}
}
