package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

// ample is the length of a plan whose check fails after some seconds. How many depends on Go's
// scheduling, which no seed fixes. The failure ends the run, so the rest costs nothing.
const ample = 40 * time.Second

// atSecond returns a step that begins when the new group has its leader, and is not interrupted.
func atSecond(second float64, kind string) plan.Step {
	return plan.Step{Kind: kind, At: time.Duration(second * float64(time.Second)), For: time.Minute, Seed: 1}
}

func TestWrongAdviceIsFound_long(t *testing.T) {
	for _, c := range []struct {
		check       string
		fault, task plan.Step
	}{
		{`"can stop" is true`, atSecond(3, "disks hang after a stop"), atSecond(3, "restart a node")},
		{`"no problem" is true`, atSecond(3, "disks hang after a stop"), atSecond(3, "rehearse a loss")},
		{`"can terminate" is true`, atSecond(3, "disks hang after a stop"), atSecond(3, "terminate servers")},
		{"one termination is reserved at a time", atSecond(6, "stranger releases reservations"), atSecond(6, "terminate servers")},
		{`"ready" serves`, atSecond(3, "disks hang after a restart"), atSecond(3, "restart a node")},
		{"a refused command changes nothing", atSecond(3.2, "stranger upgrades the machine"), atSecond(3, "make a mistake")},
		{ledger.Agree, plan.Step{Kind: "invariants are not checked", At: plan.BeforeStart}, atSecond(3, "stranger upgrades to the broken machine")},
		{"a quota applies once it is set", plan.Step{Kind: "machines get another quota", At: plan.BeforeStart}, atSecond(3, "set a quota")},
		{ledger.Agree, plan.Step{Kind: "each node has its own seed", At: plan.BeforeStart}, atSecond(3, "take a snapshot")},
		{"only what was signed runs", plan.Step{Kind: "nodes allow a stranger's key", At: plan.BeforeStart}, atSecond(3, "forge a program")},
		{"a removed key starts no group", plan.Step{Kind: "nodes keep a removed key", At: plan.BeforeStart}, atSecond(3, "remove a key")},
		{"a stale build never runs", plan.Step{Kind: "versions have no order", At: plan.BeforeStart}, atSecond(3, "deploy a stale build")},
		{"a purge leaves nothing", atSecond(3, "nodes keep a copy of purged commands"), atSecond(3, "purge a group")},
		{"a group keeps its voters", atSecond(2, "stranger removes a voter"), atSecond(3, "take a snapshot")},
	} {
		t.Run(c.check, func(t *testing.T) {
			p := smallPlan("vsr", c.fault, c.task)
			p.Length = ample
			expect(t, c.check, p, planted.Operator()...)
		})
	}
}

func TestTimeThatIsFarAheadIsFound_long(t *testing.T) {
	p := smallPlan("vsr", atSecond(3, "all clocks are a year ahead"), atSecond(3, "clock is a year ahead"))
	p.Length = ample
	expect(t, "one clock sets no group's time", p, planted.Operator()...)
}

func TestFormerMembersThatAcknowledgeAreFound_long(t *testing.T) {
	p := smallPlan("vsr", atSecond(3, "former members reach no survivor"), atSecond(3, "lost quorum that returns"))
	expect(t, "former members acknowledge nothing", p, planted.Operator()...)
}

func TestClusterThatDoesNotFormIsFound_long(t *testing.T) {
	p := smallPlan("raft", plan.Step{Kind: "last disk hangs for ever", At: plan.BeforeStart})
	expect(t, "the cluster forms", p, planted.Operator()...)
}

func TestReplicaThatStaysBehindIsFound_long(t *testing.T) {
	expect(t, "it comes back", smallPlan("vsr", atSecond(2, "last disk hangs for ever")), planted.Operator()...)
}

func TestNodeThatIsNotReplacedIsFound_long(t *testing.T) {
	p := smallPlan("vsr", atSecond(0, "add a node"), atSecond(4, "last disk hangs for ever"), atSecond(4.5, "lose a node for good"))
	p.Setup.Spare, p.Setup.ReplaceAfter = 1, 5*time.Second
	expect(t, "a node that is gone is replaced", p, planted.Operator()...)
}

func TestNodeThatIsNotForgottenIsFound_long(t *testing.T) {
	p := smallPlan("vsr", atSecond(2, "add a node"), atSecond(9, "last node dies, and the others ignore replace_after"))
	p.Length, p.Setup.Spare = 10*time.Second, 1
	expect(t, "a dead node is forgotten", p, planted.Operator()...)
}

func TestServersAreTerminatedAsTheGateAllows_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			p := smallPlan(engine, atSecond(3, "terminate servers"))
			p.Length, p.Setup.Nodes, p.Setup.ReplaceAfter = time.Minute, 5, 5*time.Second
			expect(t, "", p)
		})
	}
}
