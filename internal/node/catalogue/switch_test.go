package catalogue

import (
	"errors"
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// A switchStep makes a command from the group as it was when its first switch had been prepared.
type switchStep func(first service.Eras) Command

func prepareStep(name string, number, placed int) switchStep {
	w := &service.Switch{To: service.Era{Number: number}, Settings: service.EngineSettings{Engine: name, Durability: "disk"}, Decided: true}
	return plainStep(Command{Op: OpSwitch, Stage: Prepared, ID: fixedUUID(1), Eras: &service.Eras{Switch: w}, Nodes: allNodes(placed)})
}

func stageStep(stage Stage) switchStep {
	return func(first service.Eras) Command {
		return Command{Op: OpSwitch, Stage: stage, ID: fixedUUID(1), Eras: &service.Eras{Switch: first.Switch, CalledOff: "why"}}
	}
}

func finishStep(first service.Eras) Command {
	era := first.Switch.To
	era.Base = 40
	return Command{Op: OpSwitch, Stage: Reached, ID: fixedUUID(1), Spec: &service.GroupSpec{Engine: "next", Durability: "disk"}, Eras: &service.Eras{Era: era, ErasAt: first.ErasAt}}
}

func plainStep(c Command) switchStep { return func(service.Eras) Command { return c } }

func erasOutline(g *Group) string {
	text := fmt.Sprintf("era %d from %d", g.Era.Number, g.Era.Base)
	if g.Era.Number > 0 {
		text += fmt.Sprint(" on ", g.Engine, ", founders ", len(g.Founders))
	}
	if g.Switch != nil {
		text += fmt.Sprint(", to ", g.Switch.Settings.Engine, " ", g.Switch.Decided)
	}
	if g.CalledOff != "" {
		text += ", called off: " + g.CalledOff
	}
	return text
}

func TestStagesOfASwitch(t *testing.T) {
	type steps = []switchStep
	const open, fixed, done = "era 0 from 0, to next false", "era 0 from 0, to next true", "era 1 from 40 on next, founders 0"
	prepare, decide, callOff := prepareStep("next", 1, 3), stageStep(Decided), stageStep(CalledOff)
	move, place := plainStep(moveCommand(3, 4)), plainStep(targetCommand(OpPlace, 4, false))
	for name, x := range map[string]struct {
		steps steps
		err   error // of the last step
		want  string
	}{
		"prepared":                     {steps{prepare}, nil, open},
		"decided":                      {steps{prepare, decide}, nil, fixed},
		"prepared again":               {steps{prepare, decide, prepare}, nil, fixed},
		"finished":                     {steps{prepare, decide, finishStep}, nil, done},
		"late commands":                {steps{prepare, decide, finishStep, prepare, decide}, nil, done},
		"late finish":                  {steps{prepare, decide, finishStep, prepareStep("third", 2, 3), finishStep}, nil, done + ", to third false"},
		"called off":                   {steps{prepare, callOff, decide}, nil, "era 0 from 0, called off: why"},
		"stages of an earlier attempt": {steps{prepare, callOff, prepare, decide, callOff}, nil, open},
		"called off when decided":      {steps{prepare, decide, callOff}, engine.ErrConflict, fixed},
		"called off when finished":     {steps{prepare, decide, finishStep, callOff}, engine.ErrConflict, done},
		"a lost decision comes back":   {steps{prepare, callOff, finishStep}, nil, done},
		"two at once":                  {steps{prepare, prepareStep("third", 1, 3)}, engine.ErrChangeInProgress, open},
		"from an earlier era":          {steps{prepare, decide, finishStep, prepareStep("third", 1, 3)}, engine.ErrChangeInProgress, done},
		"other members":                {steps{prepareStep("next", 1, 2)}, engine.ErrChangeInProgress, "era 0 from 0"},
		"during a move":                {steps{plainStep(moveCommand(3, 0)), prepare}, engine.ErrChangeInProgress, "era 0 from 0"},
		"a move meanwhile":             {steps{prepare, move}, engine.ErrChangeInProgress, open},
		"a placement meanwhile":        {steps{prepare, decide, place}, engine.ErrChangeInProgress, fixed},
		"a move afterwards":            {steps{prepare, decide, finishStep, move}, nil, done},
		"unknown stage":                {steps{prepare, stageStep("later")}, engine.ErrInvalid, open},
	} {
		f := movesFeed(t, level.Eras)
		var first service.Eras
		for i, step := range x.steps {
			earlier := f.c.state.Load()
			before, c := stored(earlier), step(first)
			err := f.do(c, nil)
			if last := i == len(x.steps)-1; last && !errors.Is(err, x.err) || !last && err != nil {
				t.Errorf("%s: step %d: %v", name, i, err)
			}
			once := stored(f.c.state.Load())
			if _ = f.do(c, nil); stored(f.c.state.Load()) != once || stored(earlier) != before || err != nil && once != before {
				t.Errorf("%s: step %d is not idempotent, has modified an earlier state, or was refused in part", name, i)
			}
			now := f.c.state.Load().group(fixedUUID(1)).Eras
			if earlier.group(fixedUUID(1)).Supersedes(&now) {
				t.Errorf("%s: step %d goes back", name, i)
			}
			if first.Switch == nil {
				first = now
			}
		}
		if got := erasOutline(f.c.state.Load().group(fixedUUID(1))); got != x.want {
			t.Errorf("%s: %s, want %s", name, got, x.want)
		}
	}
}

func TestSwitchesThatAreRefused(t *testing.T) {
	for name, spoil := range map[string]func(*Command){
		"the system group": func(c *Command) { c.ID = fixedUUID(101) },
		"an unknown group": func(c *Command) { c.ID = fixedUUID(2) },
		"no eras":          func(c *Command) { c.Eras = nil },
		"no switch":        func(c *Command) { c.Eras.Switch = nil },
		"no spec":          func(c *Command) { c.Stage = Reached },
		"bad settings":     func(c *Command) { c.Eras.Switch.Settings.Durability = "tape" },
		"a lower level":    nil,
	} {
		at, c := level.Eras, prepareStep("next", 1, 3)(service.Eras{})
		if spoil == nil {
			at--
		} else {
			spoil(&c)
		}
		f := movesFeed(t, at)
		before := stored(f.c.state.Load())
		if err := f.do(c, nil); err == nil || stored(f.c.state.Load()) != before {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLeaderCallsOffADecidedSwitch(t *testing.T) {
	for _, at := range []int{level.SwitchesEnd - 1, level.SwitchesEnd} {
		f := movesFeed(t, at)
		now := func() service.Eras { return f.c.state.Load().group(fixedUUID(1)).Eras }
		revoke := func(seen service.Eras, unsealed engine.Position) error {
			c := stageStep(CalledOff)(seen)
			c.Eras.ErasAt, c.Eras.Unsealed = seen.ErasAt, unsealed
			return f.do(c, nil)
		}
		decide := func(e service.Eras) error { return f.do(stageStep(Decided)(e), nil) }
		if err := errors.Join(f.do(prepareStep("next", 1, 3)(now()), nil), decide(now())); err != nil {
			t.Fatal(err)
		}
		before := now()
		if err := decide(before); err != nil {
			t.Fatalf("level %d, the decision of a second leader: %v", at, err)
		}
		decided := now()
		if err := revoke(before, 7); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("level %d, after a later decision: %v", at, err)
		}
		if err := revoke(decided, 0); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("level %d, without a position: %v", at, err)
		}
		if err := revoke(decided, 7); (err == nil) != (at == level.SwitchesEnd) {
			t.Errorf("level %d: %v", at, err)
		} else if off := now(); err == nil && (off.Switch != nil || !off.Supersedes(&decided) || decide(decided) == nil) {
			t.Errorf("the decision still counts: %+v", off)
		}
	}
}
