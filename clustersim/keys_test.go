package clustersim

import (
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/clients"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestKeysAndLimitsAreChecked_long(t *testing.T) {
	retries, limits, tickets := plan.Step{Kind: clients.KeysKind, At: plan.BeforeStart}, atSecond(3, operator.LimitsKind), plan.Step{Kind: operator.TicketKind}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", smallPlan(engine, retries, tickets, limits)) })
	}
	for _, c := range []struct {
		check, fault string
		step         plan.Step
	}{
		{clients.KeyOnce, "the table finds no key", retries},
		{clients.RepeatEqual, "the table confuses keys", retries},
		{operator.KeyHasOneTicket, "the table finds no key", tickets},
		{operator.LimitApplies, "machines keep their limits", limits},
		{ledger.Agree, "n2 keeps its limits", limits},
	} {
		t.Run(c.check, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: c.fault, At: plan.BeforeStart}, c.step)
			p.Seed = 82 // its clients are busy
			if c.step != tickets {
				p.Length = ample
			}
			expect(t, c.check, p, planted.Keys()...)
		})
	}
}
