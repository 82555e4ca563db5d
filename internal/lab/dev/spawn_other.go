//go:build unix && !linux

package dev

import "syscall"

// lockThread does nothing. This system has no parent-death signal, so only the pipe on
// standard input tells a child that its parent has exited.
func lockThread() {}

// attributes puts a child in its own process group, so that Ctrl-C in the terminal reaches
// only the parent.
func attributes(bool) *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
