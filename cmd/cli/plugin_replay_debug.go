package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/replay"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// debugged is like the method "choice", but one machine runs under a debugger: the last one that the
// program at path stands for. One process cannot serve both sides of an upgrade.
func (p *replayPrograms) debugged(ctx context.Context, f debugFlags, path string, machines []string, others map[string]string) (replay.Program, error) {
	own := slices.DeleteFunc(slices.Clone(machines), func(m string) bool { return others[m] != "" })
	switch {
	case strings.HasPrefix(path, "builtin:"), service.IsDeployed(path):
		return nil, usagef("--debug and --attach are for a plugin, not for %s", path)
	case len(own) == 0:
		return nil, usagef("--machine leaves nothing for %s to run, and so nothing to debug", path)
	}
	spec, err := p.flags.spec(ctx, path, p.args, p.dir+"/debugged", f.goFlags()...)
	if err != nil {
		return nil, err
	}
	choose, err := p.choice(ctx, spec.Path, others)
	if err != nil {
		return nil, err
	}
	if p.debugging, err = f.prepare(spec, p.dir); err != nil {
		return nil, err
	}
	last := own[len(own)-1]
	if len(own) > 1 {
		fmt.Fprintf(p.output, "Debugging begins at the upgrade to %s. To debug an earlier machine, give the later ones a program with --machine.\n", last)
	}
	return func(machine string) (fsm.Factory, error) {
		factory, err := choose(machine)
		if err == nil && machine == last {
			factory = p.debugging.Factory(factory)
		}
		return factory, err
	}, nil
}

var errDebuggerEnded = errors.New("the debugger has ended before the replay")

// accompany starts the debugger when a replay first waits for the plugin. The returned context ends if
// no further process can come. Call "finish" after the machines are closed: it waits until the user
// has left the debugger.
func (d *debugging) accompany(ctx context.Context, io stdio) (_ context.Context, finish func()) {
	replaying, stop := context.WithCancelCause(ctx)
	needed, ended := make(chan struct{}, 1), make(chan struct{})
	var begun atomic.Bool
	d.Waiting = func() {
		switch {
		case !begun.Swap(true):
			fmt.Fprintln(io.err, d.advice)
		case d.underDelve:
			fmt.Fprintln(io.err, "The replay needs a new process here: type 'restart', then 'continue'.")
		default:
			fmt.Fprintln(io.err, "The replay needs a new process here, as after a restore.")
		}
		notify.Poke(needed)
	}
	go func() {
		defer close(ended)
		for d.command != nil {
			select {
			case <-needed:
			case <-replaying.Done():
				return
			}
			if err := d.run(ctx, io); err != nil || d.underDelve {
				stop(cmp.Or(err, errDebuggerEnded))
				return
			}
		}
	}()
	return replaying, func() {
		if d.underDelve && begun.Load() && replaying.Err() == nil {
			fmt.Fprintln(io.err, "The replay has ended. Leave delve with 'quit'.")
		}
		stop(nil)
		<-ended
	}
}
