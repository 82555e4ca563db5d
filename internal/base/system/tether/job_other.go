//go:build !linux

package tether

import (
	"context"
	"os/exec"
	"syscall"
	"time"
)

// Split does nothing: only Linux lets a process keep track of all its descendants.
func (*Job) Split() (_ End, done bool, _ error) { return End{}, false, nil }

func (j *Job) run(ctx context.Context, cmd *exec.Cmd, grace time.Duration) (End, error) {
	return j.runInGroup(ctx, cmd, grace)
}

func (*Job) meaning(s syscall.Signal) syscall.Signal { return s }
