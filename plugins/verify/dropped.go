package verify

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/outcome"
)

const droppedErrors = outcome.DroppedErrors

// checkDroppedErrors fails if a process of this check, or of an earlier one, has warned of an error that its result lacks.
// Only the plugin can see that.
func checkDroppedErrors(ctx context.Context, v *verifier, list [][]byte) (string, error) {
	m, err := v.processes.startOpened(ctx, plain)
	if err != nil {
		return "", err
	}
	_ = feed(ctx, m, list, func([]fsm.Result) error { return nil }) // other checks report a crash
	_ = m.Close()                                                   // it waits for the end of the output
	if warning := v.processes.dropped.first.Load(); warning != nil {
		return "", errors.New(*warning)
	}
	return "", nil
}

// A dropListener is a slog.Handler that keeps the first such warning.
type dropListener struct{ first atomic.Pointer[string] }

// beside returns a logger that writes to the listener, and also to the given logger unless that is nil.
func (l *dropListener) beside(log *slog.Logger) *slog.Logger {
	if log == nil {
		return slog.New(l)
	}
	return slog.New(slog.NewMultiHandler(l, log.Handler()))
}

func (l *dropListener) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelWarn
}
func (l *dropListener) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l *dropListener) WithGroup(string) slog.Handler      { return l }

func (l *dropListener) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == outcome.CheckKey && a.Value.String() == droppedErrors {
			l.first.CompareAndSwap(nil, &r.Message)
		}
	}
	return nil
}
