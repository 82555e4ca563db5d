//go:build unix

package dev

import "syscall"

// Pause pauses the process with SIGSTOP.
func (p *Process) Pause() error {
	p.paused.Store(true)
	return p.Signal(syscall.SIGSTOP)
}

// Resume resumes a paused process.
func (p *Process) Resume() error {
	err := p.Signal(syscall.SIGCONT)
	p.paused.Store(false)
	return err
}
