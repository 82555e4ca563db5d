package verify

import (
	"context"
	"errors"
	"fmt"
	"runtime"

	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/script"
)

const (
	invariants     = "invariants"
	upgrade        = "upgrade"
	upgradeAnswers = "upgrade-answers"
)

// parallelScriptsMax bounds the memory. Each script has two processes at a time.
const parallelScriptsMax = 8

// readScript lets Options.Script choose the checks.
func (v *verifier) readScript() (err error) {
	if v.o.Script == nil {
		return nil
	}
	switch v.script, err = script.Parse(v.o.Script); {
	case err != nil:
		return fmt.Errorf("the script: %w", err)
	case v.script == nil:
		return errors.New("the script has no steps")
	case v.script.Upgrades():
		v.o.Only = []string{upgrade, upgradeAnswers}
	default:
		v.o.Only = []string{invariants}
	}
	return nil
}

func checkInvariants(ctx context.Context, v *verifier, _ [][]byte) (string, error) {
	if v.opened.Invariant == nil && v.opened.Next == nil && v.script == nil {
		return "", fmt.Errorf("%w: the machine states no invariant", fsmtest.ErrNotApplicable)
	}
	return v.runScripts(ctx, nil, script.Runner.Search)
}

func checkUpgrade(ctx context.Context, v *verifier, _ [][]byte) (string, error) {
	detail, err := v.runScripts(ctx, v.oldPlayer, script.Runner.Search)
	if _, failed := errors.AsType[*script.Failure](err); failed && errors.Is(err, script.ErrDiffers) {
		return detail, nil // only a replay compares here, and the next check reports it
	}
	return detail, err
}

func checkUpgradeAnswers(ctx context.Context, v *verifier, _ [][]byte) (string, error) {
	return v.runScripts(ctx, v.oldPlayer, script.Runner.SearchDifference)
}

// runScripts replays Options.Script, or else searches for a script that fails and shrinks it.
func (v *verifier) runScripts(ctx context.Context, old script.Start, search func(script.Runner, context.Context, uint64, int) error) (detail string, err error) {
	r := script.Runner{
		New: v.processes.player, Old: old, DropFields: v.o.DropFields, Commands: v.o.Corpus,
		Parallel: min(runtime.GOMAXPROCS(0), parallelScriptsMax), Reuse: true,
		Sent: v.unsent.strike, // scripts may send commands that no other check sends
	}
	if v.script != nil {
		detail, err = fmt.Sprintf("%d steps", len(v.script)), r.Play(ctx, v.script)
	} else {
		commands := max(v.o.Commands/10, usualCommands) // each takes several calls
		detail, err = fmt.Sprintf("%d commands", commands), search(r, ctx, v.o.Seed, commands)
	}
	switch f, failed := errors.AsType[*script.Failure](err); {
	case failed && v.script == nil:
		ctx, cancel := context.WithTimeout(ctx, v.o.Shrink)
		defer cancel()
		err = r.Shrink(ctx, f)
	case errors.Is(err, script.ErrNoCommands) && old == nil:
		err = fmt.Errorf("%w: %w", fsmtest.ErrNotApplicable, err)
	case errors.Is(err, script.ErrNoCommands), errors.Is(err, script.ErrOld):
		err = noVerdict(err)
	}
	return detail, err
}

// player implements script.Start.
func (p *processes) player(ctx context.Context) (script.Player, error) {
	m, err := p.startOpened(ctx, plain)
	return script.Player{Machine: m.Machine, Opened: m.opened, Timeout: applyTimeout}, err
}

func (v *verifier) oldPlayer(ctx context.Context) (script.Player, error) {
	p, err := v.old.player(ctx)
	if err != nil && !errors.Is(err, fsmtest.ErrNoVerdict) {
		err = noVerdict(fmt.Errorf("the old version: %w", err))
	}
	return p, err
}
