package clustersim

import (
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/sinks"
)

func TestConsumersAreChecked_long(t *testing.T) {
	create, durable := atSecond(0, operator.ConsumerKind), plan.Step{Kind: operator.FeedKind}
	cramped := plan.Step{Kind: operator.OneCopyKind}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", smallPlan(engine, create, durable, cramped)) })
	}
	for _, c := range []struct {
		fault, check string
		step         plan.Step
	}{
		{planted.EventsAreDropped, sinks.MissesNothing, create},
		{planted.EventsAreDoubled, sinks.EventIsTrue, create},
		{planted.EventsAreChanged, sinks.EventIsTrue, create},
		{planted.PositionIsIgnored, sinks.StoresOnce, create},
		{planted.ConsumersVanish, sinks.ErrorIsTrue, create},
		{planted.NothingIsDelivered, sinks.Drains, create},
		{planted.RewindIsHidden, sinks.RewindIsTrue, durable},
		{planted.RewindGoesTooFar, sinks.RewindIsTrue, durable},
		{planted.NoEventIsKept, operator.BacklogIsBounded, durable},
		{planted.OldFilesStay, operator.OneCopyIsEnough, cramped},
	} {
		t.Run(c.fault, func(t *testing.T) {
			expect(t, c.check, smallPlan("vsr", plan.Step{Kind: c.fault, At: plan.BeforeStart}, c.step), planted.Consumers()...)
		})
	}
}
