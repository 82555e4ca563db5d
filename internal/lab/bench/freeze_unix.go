//go:build unix

package bench

import (
	"os"
	"syscall"
)

// freeze pauses a process and thaw resumes it.
func freeze(p *os.Process) error { return p.Signal(syscall.SIGSTOP) }

func thaw(p *os.Process) error { return p.Signal(syscall.SIGCONT) }
