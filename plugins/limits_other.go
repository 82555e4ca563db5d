//go:build !linux

package plugins

import "os/exec"

const canLimit = false

func (c *child) launch(cmd *exec.Cmd) error { return cmd.Start() }

func (c *child) limit(bool) error { return nil }

func isStopped(string) bool { return false }

// memoryGroup exists only on Linux.
type memoryGroup struct{}

func newMemoryGroup(string, int64) (*memoryGroup, error) { return nil, nil }

func (*memoryGroup) exceeded() bool { return false }

func (*memoryGroup) close() error { return nil }
