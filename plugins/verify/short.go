package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/plugins"
)

// ErrUnfit marks a fault that [Short] has demonstrated.
var ErrUnfit = errors.New("the state machine is not fit to be replicated")

const (
	shortCommands   = 300
	shortRejections = 100 // so many of the commands are sent twice, with a snapshot after each
	// shortStep is the time between two commands. It lets timers fire.
	shortStep = 500 * time.Millisecond
)

// Short is the short form of the checks "deterministic" and "rejections", on the machine's own examples. It starts three
// processes. Only an error that wraps [ErrUnfit] is a verdict. Any other says why the checks could not be completed, such as
// a crash, which may come from something that only this computer lacks. For runDir, see [Options].
//
// It is more lenient than [Run]. Its processes differ only in their clocks and directories, as any two replicas do, and it
// compares only what replicas compare.
func Short(ctx context.Context, plugin plugins.Spec, runDir string) (err error) {
	v := &verifier{o: Options{Plugin: plugin, RunDir: runDir, Seed: 1}}
	v.processes, err = newProcesses(v.o, nil)
	if err != nil {
		return err
	}
	defer v.processes.close()
	v.processes.aspects = slices.DeleteFunc(v.processes.aspects, func(a aspect) bool { return !a.isClock() && a.cause != directory })
	m, err := v.processes.startWithAnyClock(ctx, placeA)
	if err != nil {
		return err
	}
	defer m.Close()
	v.opened = m.opened
	if v.opened.Commands == nil {
		return fmt.Errorf("the state machine has no example commands (%s)", v.processes.language.examples)
	}
	v.commands, err = v.opened.Commands(ctx, v.o.Seed, shortCommands)
	if err != nil {
		return fmt.Errorf("ask the state machine for commands: %w", err)
	}
	if err := v.compareTwoRuns(ctx); err != nil {
		return err
	}
	if v.whyRejectionsAreSkipped() != nil {
		return nil
	}
	var twice [][]byte
	for _, command := range v.commands[:min(len(v.commands), shortRejections)] {
		twice = append(twice, command, command)
	}
	switch err := v.watchRejections(ctx, m, twice); {
	case errors.Is(err, errRejectionChanged):
		return fmt.Errorf("%w: %w", ErrUnfit, err)
	case errors.Is(err, fsmtest.ErrNotApplicable):
		return ctx.Err()
	default:
		return err
	}
}

// startWithAnyClock is startOpened, but leaves the clock alone where the system does not let it be changed.
func (p *processes) startWithAnyClock(ctx context.Context, where place) (openedMachine, error) {
	m, err := p.startOpened(ctx, where)
	if err != nil && ctx.Err() == nil && slices.ContainsFunc(p.aspects, aspect.isClock) {
		p.aspects = slices.DeleteFunc(p.aspects, aspect.isClock)
		m, err = p.startOpened(ctx, where)
	}
	if e, ok := errors.AsType[*plugins.Error](err); ok {
		err = e.Err // without the path of a temporary file
	}
	return m, err
}

// compareTwoRuns gives v.commands to two processes, one after the other. It also sets v.unequal.
func (v *verifier) compareTwoRuns(ctx context.Context) error {
	var batches [][]fsm.Result
	one, err := v.runOnce(ctx, placeA, func(_ []fsm.Entry, results []fsm.Result) error {
		batches = append(batches, script.Copied(results))
		return nil
	})
	if err != nil {
		return err
	}
	other, err := v.runOnce(ctx, placeB, func(entries []fsm.Entry, results []fsm.Result) error {
		if err := fsmtest.SameResults(entries, batches[0], results); err != nil {
			return notDeterministic(err.Error())
		}
		batches = batches[1:] // equal results lead to equal batches
		return nil
	})
	if err != nil {
		return err
	}
	v.unequal = !bytes.Equal(one.snapshot, other.snapshot)
	can := v.opened.Capabilities
	if !bytes.Equal(one.digest, other.digest) || v.unequal && (can.CanonicalSnapshots || can.Fingerprints) {
		return notDeterministic(fmt.Sprintf("the same %d commands have left two processes in different states", len(v.commands)))
	}
	return nil
}

func notDeterministic(evidence string) error {
	return fmt.Errorf("%w: it is not deterministic: %s", ErrUnfit, evidence)
}

// A finalState is what a run leaves. A field is nil if the machine does not support it.
type finalState struct{ digest, snapshot []byte }

func (v *verifier) runOnce(ctx context.Context, where place, after func([]fsm.Entry, []fsm.Result) error) (s finalState, _ error) {
	m, err := v.processes.startWithAnyClock(ctx, where)
	if err != nil {
		return s, err
	}
	defer m.Close()
	date := func(i int) time.Time { return time.Unix(commandsFrom, 0).Add(time.Duration(i) * shortStep) }
	if err := feedDated(ctx, m, date, v.commands, after); err != nil {
		return s, err
	}
	if m.opened.Capabilities.Digest {
		if s.digest, err = m.Digest(ctx); err != nil {
			return s, err
		}
	}
	s.snapshot, err = comparedStateOf(ctx, m)
	return s, unlessUnsupported(err)
}
