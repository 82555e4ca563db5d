package operator

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/replay"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// ReplayIsExact is the check of exports.
const ReplayIsExact = "a replay repeats what the group has executed"

const groupReplayed = "an export is replayed"

func (o *Operator) exportAndReplay(ctx context.Context, r *rand.Rand) {
	group := plan.OneOf(r, o.w.Ledger.Groups()...)
	var file bytes.Buffer
	check := o.beginBackup(group)
	if o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).Export(ctx, &file)
		return err
	}, "group export %s", group)) != nil {
		return
	}
	ctx = context.WithoutCancel(ctx) // a replay takes no time
	x, err := replica.OpenExport(ctx, bytes.NewReader(file.Bytes()))
	if err == nil {
		err = o.replay(ctx, x)
	}
	if err != nil {
		o.w.Fail(ReplayIsExact, "the export of %s: %v", group, err)
	} else if o.w.Count(groupReplayed); !x.Export.Unexecuted {
		check(moment{x.History, x.Number})
	}
}

// replay checks that the commands of an export are a path in the ledger, with its results, up to the group's state.
func (o *Operator) replay(ctx context.Context, x *replica.Export) error {
	l := o.w.Ledger
	var at []*ledger.Entry // what the last command can be; nil at the start and after a note
	var wrong error
	run, err := replay.Start(ctx, x, replay.Options{
		UntilNumber: &x.Number,
		Program: func(machine string) (fsm.Factory, error) {
			return l.Factory("home", func() bool { return false }, x.Group, machine)
		},
		Each: func(s replay.Step) {
			if s.Note != "" {
				at = nil
			} else if s.Kind == script.Command && s.Result != nil && wrong == nil {
				if at = following(at, l.Executions(s.Data), s); len(at) == 0 {
					wrong = fmt.Errorf("no machine has executed %s at this place, with the time %d and the result %q", s.Step, s.Time, s.Result.Value)
				}
			}
		},
	})
	if err != nil {
		return err
	}
	defer run.Close()
	err = run.Play(ctx)
	switch _, differs := run.Agreement(); {
	case wrong != nil:
		return wrong
	case err != nil:
		return err
	case differs != 0:
		return fmt.Errorf("its digest differs from the group's at command %d", differs)
	}
	if end := l.At(x.History, x.Number); at != nil && !slices.Contains(at, end) {
		return fmt.Errorf("it ends with %s, and the group with %s", at[0], end)
	}
	return nil
}

// following returns those executions of a command that are the given step, after one of the entries before.
func following(before, executions []*ledger.Entry, s replay.Step) []*ledger.Entry {
	return slices.DeleteFunc(slices.Clone(executions), func(e *ledger.Entry) bool {
		return e.Number != s.Index || e.Time != s.Time || e.Quota != s.Quota || before != nil && !slices.Contains(before, e.Parent) ||
			script.Same("", e.Result(), "", *s.Result) != nil
	})
}
