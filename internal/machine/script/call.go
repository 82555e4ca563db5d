package script

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

var (
	// ErrPanicked marks the errors that [Guarded] makes.
	ErrPanicked = errors.New("panicked")
	// ErrHung marks the error of a [Call] that has timed out.
	ErrHung = errors.New("has not returned")
)

// Call calls a state machine's method as [Guarded] does, with a timeout unless that is 0.
func Call(ctx context.Context, name string, timeout time.Duration, f func(context.Context) error) error {
	limited := ctx
	if timeout != 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	err := Guarded(name, func() error { return f(limited) })
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("%s %w within %s: %w", name, ErrHung, timeout, err)
	}
	return err
}

// Guarded calls f and turns a panic into an error.
func Guarded(what string, f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s %w: %v\n%s", what, ErrPanicked, p, debug.Stack())
		}
	}()
	return f()
}
