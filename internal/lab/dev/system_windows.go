package dev

import (
	"errors"
	"syscall"

	"golang.org/x/sys/windows"
)

// Pause is not supported on Windows.
func (p *Process) Pause() error { return errors.ErrUnsupported }

// Resume is not supported on Windows.
func (p *Process) Resume() error { return errors.ErrUnsupported }

// lockThread does nothing: there is no parent-death signal on Windows.
func lockThread() {}

// attributes puts a child in its own process group, so that Ctrl-C reaches only the parent.
func attributes(bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
}
