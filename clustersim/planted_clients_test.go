package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestWrongAnswersAreFound_extended(t *testing.T) {
	always := func(kind string) plan.Step { return plan.Step{Kind: kind, At: plan.BeforeStart} }
	later := func(kind string) plan.Step { return plan.Step{Kind: kind, At: 2 * time.Second, For: time.Second} }
	for _, c := range []struct {
		check string
		nodes int
		steps []plan.Step
	}{
		{"replicas agree", 2, []plan.Step{always("n2 has another state")}},
		{"nothing acknowledged is lost", 1, []plan.Step{always("a restart forgets a command"), later("kill n1")}},
		{"a new history has a cause", 1, []plan.Step{later("secret restore")}},
		{"time never runs backwards", 1, []plan.Step{always("time runs backwards")}},
		{"linearizable", 1, []plan.Step{always("wrong sums")}},
		{"linearizable|time never runs backwards", 5, []plan.Step{always("followers ask nobody")}}, // a stale read misses a command, or only a tick
		{"a read is true", 1, []plan.Step{always("reads miss writes")}},
		{"exactly once", 1, []plan.Step{always("engine repeats commands")}},
		{"what did not happen never shows", 1, []plan.Step{always("engine refuses, and commits")}},
		{"an error is true", 1, []plan.Step{later("secret destruction")}},
		{"every operation ends", 1, []plan.Step{always("reads hang")}},
		{"a tail misses nothing", 1, []plan.Step{always("the tail has other commands")}},
		{"a watch misses nothing", 1, []plan.Step{always("watches get other values")}},
		{"no event is missed", 1, []plan.Step{always("events get lost")}},
		{"every follower reaches the end", 1, []plan.Step{always("watches fail")}},
	} {
		t.Run(c.steps[0].Kind, func(t *testing.T) {
			p := smallPlan("vsr", c.steps...)
			p.Seed = 82 // its clients are busy, and follow in every way
			p.Setup.Nodes, p.Setup.Groups[0].Replicas = c.nodes, c.nodes
			expect(t, c.check, p, planted.Answers()...)
		})
	}
}

func TestStaleEarlyAnswersAreFound_long(t *testing.T) {
	slow := plan.Step{Kind: "slow plugins", At: 2 * time.Second, For: 18 * time.Second, Seed: 1}
	p := smallPlan("vsr", slow)
	p.Seed, p.Length, p.Setup.PluginDelay = 82, 20*time.Second, 100*time.Microsecond
	t.Run("sound", func(t *testing.T) { expect(t, "", p) })
	p.Steps = []plan.Step{{Kind: "early answers always count", At: plan.BeforeStart}, slow}
	t.Run("planted", func(t *testing.T) { expect(t, "linearizable", p, planted.Answers()...) })
}

func TestRejectedCommandsThatTakeEffectAreFound_long(t *testing.T) {
	spike := plan.Step{Kind: "load spike", At: 2 * time.Second, For: 4 * time.Second, Seed: 1}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", smallPlan(engine, spike)) })
	}
	p := smallPlan("vsr", plan.Step{Kind: "engine rejects a spike, and commits", At: plan.BeforeStart}, spike)
	t.Run("planted", func(t *testing.T) { expect(t, "a rejected command never takes effect", p, planted.Answers()...) })
}

func TestWrongLocksAndLostJobsAreFound_long(t *testing.T) {
	for fault, check := range map[string]string{
		"locks are never held":  "a lock has one holder",
		"a waiter is overtaken": "fencing tokens rise",
		"answers get lost":      "no job is lost",
	} {
		t.Run(fault, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: fault, At: plan.BeforeStart})
			p.Seed = 188 // its group has a lock, and one worker
			p.Length, p.Setup.Nodes, p.Setup.Groups[0].Replicas = 20*time.Second, 1, 1
			expect(t, check, p, planted.Answers()...)
		})
	}
}

func TestMishandledGiveUpsAreFound_long(t *testing.T) {
	for fault, check := range map[string]string{
		"a late give-up takes the job back": "a job has one worker",
		"takes are never given up":          "a take that is given up gets no job",
	} {
		t.Run(fault, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: fault, At: plan.BeforeStart})
			p.Seed = 188 // its group has one worker
			// The run ends at the first failure. It may be so long because races are a matter of chance.
			p.Length, p.Setup.Nodes, p.Setup.Groups[0].Replicas = 8*time.Minute, 1, 1
			expect(t, check, p, planted.Answers()...)
		})
	}
}

func TestConfusedOwnersAreFound(t *testing.T) {
	for fault, check := range map[string]string{
		"bob's commands are ann's": "a session serves only its owner",
		"bob's sessions are ann's": "another owner ends no session",
	} {
		t.Run(fault, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}, plan.Step{Kind: "rivals for a session", At: 3 * time.Second, For: 20 * time.Second})
			p.Length, p.Setup.Tokens, p.Setup.Nodes, p.Setup.Groups[0].Replicas = 25*time.Second, true, 1, 1
			expect(t, check, p, planted.Owners()...)
		})
	}
}
