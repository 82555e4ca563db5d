// Package launch lets the caller of a factory choose how the processes of that one machine are started.
package launch

import (
	"context"
	"os/exec"
)

type key struct{}

// With returns a context for a factory. The function replaces plugins.Spec.Launch, also for the readers that are started later.
func With(ctx context.Context, start func(*exec.Cmd) error) context.Context {
	return context.WithValue(ctx, key{}, start)
}

// From returns the function of [With], or nil.
func From(ctx context.Context) func(*exec.Cmd) error {
	start, _ := ctx.Value(key{}).(func(*exec.Cmd) error)
	return start
}
