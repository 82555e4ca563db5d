package script

import (
	"context"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/internal/machine/census"
)

// Shrink searches for a shorter script with the same kind of failure, until ctx ends.
func (r Runner) Shrink(ctx context.Context, f *Failure) *Failure {
	kind, redraw := kindOf(f), false
	fails := func(s Script) Script {
		if r.Old != nil && !s.Upgrades() {
			return nil
		}
		err := r.perform(ctx, kind == ErrDiffers, func(x *run) error { return x.doAll(ctx, s.WithNewCallers(), redraw) })
		shorter, ok := errors.AsType[*Failure](err)
		if !ok || kindOf(shorter) != kind {
			return nil
		}
		f = shorter
		return f.Script
	}
	for was := 0; len(f.Script) != was && kind != errExamples; {
		was = len(f.Script)
		// A command may name what a removed one has made, such as the third order. It is then made anew.
		for _, redraw = range []bool{false, true} {
			if !redraw || slices.ContainsFunc(f.Script, func(s Step) bool { return s.drawn != 0 }) {
				Reduce(ctx, f.Script, fails)
			}
		}
		if redraw = false; len(f.Script) == was {
			removePair(ctx, f.Script, fails)
		}
	}
	return f
}

func kindOf(f *Failure) error {
	for _, kind := range []error{ErrDiffers, ErrBroken, census.ErrLost, errExamples} {
		if errors.Is(f, kind) {
			return kind
		}
	}
	return nil
}

// Reduce removes the parts of a list without which it still fails (delta debugging): half of it, a
// quarter, and so on down to single elements. The function "fails" returns its argument up to the
// failure, or nil.
func Reduce[L ~[]E, E any](ctx context.Context, list L, fails func(L) L) L {
	for size := (len(list) + 1) / 2; size > 0; size /= 2 {
		for at := 0; at < len(list) && len(list) > 1 && ctx.Err() == nil; {
			if shorter := fails(slices.Concat(list[:at], list[min(at+size, len(list)):])); shorter != nil {
				list = shorter
			} else {
				at += size
			}
		}
	}
	return list
}

// removePair looks for two steps that can only go together, such as a put and its take.
func removePair(ctx context.Context, s Script, fails func(Script) Script) {
	for i := range s {
		for k := i + 1; k < len(s)-1; k++ {
			if ctx.Err() != nil || fails(slices.Concat(s[:i], s[i+1:k], s[k+1:])) != nil {
				return
			}
		}
	}
}
