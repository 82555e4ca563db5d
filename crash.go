package diarchy

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// OnCrash is what a group does with a command on which its machine panics. See GroupSpec.OnCrash.
type OnCrash = service.OnCrash

const (
	// Halt stops the group before the command, until an operator decides. It is the default.
	Halt = service.Halt
	// Skip lets the group go on without the command. Its sender gets [ErrSkipped].
	Skip = service.Skip
)

// ErrSkipped means that the machine panicked on a command, and that the group has skipped it. The command
// had no effect. The error's message has the text of the panic, and the error also matches [ErrRefused].
var ErrSkipped = &engine.Error{Code: codeSkipped, Message: "the group has skipped the command"}

type skipped struct{ error }

func (e skipped) Unwrap() []error { return []error{e.error, ErrRefused} }

// SetOnCrash changes what the group does with a command on which its machine panics. It does not end a halt.
// The call may be repeated, also by several nodes.
func (g *Group[C, R]) SetOnCrash(ctx context.Context, do OnCrash) error {
	ctx, release := g.g.n.untilClosing(ctx)
	defer release()
	return g.g.n.Framework().SetOnCrash(ctx, g.g.name, do)
}
