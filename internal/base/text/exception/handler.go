package exception

import (
	"context"
	"log/slog"
)

// Hide returns a logger that leaves the texts of exceptions out.
func Hide(log *slog.Logger) *slog.Logger { return slog.New(handler{log.Handler()}) }

// A record is a state machine's crash report if it has one of the first two attributes, and a stack.
const (
	outputKey = "stream" // a plugin has printed the record
	// PanicKey has the value with which a state machine in the node's process has panicked.
	PanicKey = "thrown"
	stackKey = "stack"
)

type handler struct{ slog.Handler }

// Handle implements slog.Handler.
func (h handler) Handle(ctx context.Context, r slog.Record) error {
	var stack string
	var isOutput, isPanic bool
	for a := range r.Attrs {
		if isOutput, isPanic = isOutput || a.Key == outputKey, isPanic || a.Key == PanicKey; a.Key == stackKey {
			stack = a.Value.String()
		}
	}
	out := slog.NewRecord(r.Time, r.Level, Cut(r.Message), r.PC)
	if isOutput && stack != "" {
		out.Message = "the state machine has thrown " + LeftOut
		out.AddAttrs(slog.String("kind", kindOf(stack)))
	}
	for a := range r.Attrs {
		switch {
		case a.Key == PanicKey:
			a.Value = slog.StringValue(LeftOut)
		case a.Key == stackKey && (isOutput || isPanic):
			a.Value = slog.StringValue(Frames(stack))
		default:
			a.Value = cutValue(a.Value)
		}
		out.AddAttrs(a)
	}
	return h.Handler.Handle(ctx, out)
}

// cutValue keeps the type of a value that has nothing to cut.
func cutValue(v slog.Value) slog.Value {
	if v.Kind() != slog.KindString && v.Kind() != slog.KindAny {
		return v
	}
	whole := v.String()
	cut := Cut(whole)
	if err, ok := v.Any().(error); ok {
		cut = CutError(err)
	}
	if cut == whole {
		return v
	}
	return slog.StringValue(cut)
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(a []slog.Attr) slog.Handler { return handler{h.Handler.WithAttrs(a)} }

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }
