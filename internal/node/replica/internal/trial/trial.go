// Package trial gives a copy of a replica's state to another version of its state machine, and reports what that version
// does with it. The group is not affected.
//
// It does not capture the state, and has no part in the upgrade itself. Package replica does both.
//
// Read trial.go first, then run.go. values.go looks for lost values, rehearse.go compares results, pause.go predicts how long
// commands will wait, and board.go shows the progress.
package trial

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A Trial says which version is tried, how, and on which replica.
type Trial struct {
	To            codec.Successor
	CompareFields bool // see replica.Trial
	service.UpgradeOptions
	Progress *Progress

	Launcher    *instance.Launcher
	StateBytes  int64      // 0 if unknown
	PassesFiles bool       // the running version can take part in a takeover
	Running     fsm.Opened // of the running version
	// Recent returns at most so many of the newest commands.
	Recent func(int) []fsm.Entry
	// Select runs a statement on the running version.
	Select fsm.Select
	// TryHalted lets the new version, which has the given state, execute the command at which the group is halted, if there is one.
	TryHalted func(context.Context, script.Player, *statefile.PayloadWriter) error
}

// A Result is what a trial has found, also one that has failed.
type Result struct {
	Opened fsm.Opened // of the new version
	Report service.TrialReport
}

// A Source passes the present state to a function, which releases it. With "pages", a database may give its pages.
type Source func(ctx context.Context, pages bool, use func(context.Context, *statefile.PayloadWriter) error) error

// OnPresent runs the trial with the group's present state: with its pages, if both versions are databases. It returns ErrInvalid if
// the new version is at fault, and a budget.Shortage if the node lacks the memory or the disk.
func (t *Trial) OnPresent(ctx context.Context, state Source) (Result, error) {
	r := &run{Trial: t, rehearses: t.DryRun}
	for pages := t.pagesFit(); ; {
		err := state(ctx, pages, r.on)
		again := &run{Trial: t, rehearses: r.rehearses}
		again.rep.Differences = r.rep.Differences
		// The running version cannot load what it has handed over. The new one may be made to fix just that.
		oldFailed := r.oldFailed && errors.Is(err, engine.ErrInvalid)
		// Only a rehearsal needs the second copy, so the upgrade itself may fit.
		oneCopyFits := budget.IsShortage(err) && r.old.Machine != nil && !r.oldFailed
		switch {
		case pages && errors.Is(err, instance.ErrNeedsRows):
			pages = false
		case pages && r.state.Pages && budget.IsShortage(err): // rows are slower, but need no temporary file
			pages = false
		case r.rehearses && (oldFailed || oneCopyFits):
			again.rehearses = false
			again.rep.Differences = []string{"no command was executed again: " + service.ValidText(engine.AsError(err).Message)}
		case oldFailed: // rows need no copy of the running version
			pages = false
		default:
			return r.result(), err
		}
		r = again
	}
}

func (t *Trial) pagesFit() bool { return t.Launcher.PagesFit(budget.UpgradeTrial, t.StateBytes) }

// OnReplayed is OnPresent with the state and the findings of a replay of the log. It releases the state.
func (t *Trial) OnReplayed(ctx context.Context, w *statefile.PayloadWriter, found service.TrialReport) (Result, error) {
	r := &run{Trial: t, rep: found}
	err := r.on(ctx, w)
	return r.result(), err
}
