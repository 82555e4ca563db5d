package poison

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

// After a machine died in a batch, the next machine gets the commands one by one. If
// two machines in a row die on the same command, the command is poison. The replica then
// waits for the group's decision.
func TestPoisonGuard(t *testing.T) {
	var p Guard
	if p.Died(10, 20) || p.NeedsCare(10) || !p.NeedsCare(11) || !p.NeedsCare(20) || p.NeedsCare(21) {
		t.Fatalf("after a death in (10, 20]: %+v", p)
	}
	if p.Died(13, 14) {
		t.Fatal("poison after one death")
	}
	if !p.Died(13, 14) {
		t.Fatal("not poison after two deaths in a row")
	}
	p.SetHalt(Halt{At: 14, Version: "v1"})
	if do, _ := p.Action(14); do != StayHalted || p.Outdated(14, "v1") || !p.Outdated(14, "v2") {
		t.Fatalf("the action while halted is %d", do)
	}
	for _, step := range []struct {
		d       Decision
		at      engine.Position
		refused bool
		do      Action
	}{
		{Decision{At: 14}, 14, true, StayHalted}, // refused: the decision must come after the command in the log
		{Decision{At: 14, Machine: "v2"}, 30, false, SwitchMachine},
		{Decision{At: 14}, 31, true, SwitchMachine}, // the first decision counts
		{Decision{At: 14, Overrules: 30}, 32, false, Skip},
	} {
		if err := p.Record(step.d, step.at); (err != nil) != step.refused {
			t.Errorf("decision at %d: %v", step.at, err)
		}
		if do, _ := p.Action(14); do != step.do {
			t.Errorf("the action after the decision at %d is %d, want %d", step.at, do, step.do)
		}
	}
	p.SetHalt(Halt{})
	if p.StartAt(14); p.until != 0 {
		t.Errorf("after a start from a state that contains the command: %+v", p)
	}
}

func TestReplicaThatHasNotFollowedADecisionMustRestart(t *testing.T) {
	there := []uint64{14}
	for _, c := range []struct {
		d                     Decision
		skippedAt, switchedAt []uint64
		refused, restarts     bool
	}{
		{Decision{At: 14}, there, nil, false, false},
		{Decision{At: 14, Machine: "v2"}, nil, there, false, false},
		{Decision{At: 14, Machine: "v2"}, there, nil, true, false},
		{Decision{At: 14}, nil, there, true, false},
		{Decision{At: 14, Overrules: 20}, nil, there, false, true},
		{Decision{At: 14}, nil, nil, false, true},
	} {
		var p Guard
		if refusal, err := p.Check(c.d, 30, c.skippedAt, c.switchedAt); (refusal != nil) != c.refused || (err != nil) != c.restarts {
			t.Errorf("%+v: %v, %v", c, refusal, err)
		}
		if err := p.CheckStored(14, c.skippedAt); (err != nil) != (c.d.Machine == "" && c.skippedAt == nil) || p.CheckStored(13, nil) != nil {
			t.Errorf("%+v: the stored state: %v", c, err)
		}
	}
}
