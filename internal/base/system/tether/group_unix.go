//go:build unix

package tether

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

var forwarded = []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}

// Guard is the whole work of the guard process.
func Guard() {
	signal.Ignore()
	_ = os.Stdout.Close() // tells the parent that signals can no longer end this process
	_, _ = io.Copy(io.Discard, os.Stdin)
	_ = syscall.Kill(-os.Getpid(), syscall.SIGKILL)
}

// A group is a process group. The guard leads it, so no other group gets its number before close.
type group struct {
	guard    *exec.Cmd
	command  int  // the command's process id, once it has started
	terminal bool // the group has taken the terminal on standard input over from this process
}

func start(cmd *exec.Cmd, guardArgs []string) (*group, error) {
	guard, err := startGuard(guardArgs)
	if err != nil {
		return nil, fmt.Errorf("start the process that guards the command: %v", err)
	}
	owner, err := unix.IoctlGetInt(0, unix.TIOCGPGRP)
	g := &group{guard: guard, terminal: err == nil && owner == syscall.Getpgrp() && cmd.Stdin == os.Stdin}
	// The command inherits this. Ctrl-Z would stop only one of the two, behind the back of the shell.
	signal.Ignore(syscall.SIGTSTP)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: guard.Process.Pid, Foreground: g.terminal}
	err = cmd.Start()
	signal.Ignore(syscall.SIGTTIN, syscall.SIGTTOU) // this process may be in the background now, and must not stop
	if err != nil {
		g.close()
		return nil, err
	}
	g.command = cmd.Process.Pid
	return g, nil
}

func startGuard(args []string) (*exec.Cmd, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	guard := exec.Command(exe, args...)
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if _, err := guard.StdinPipe(); err != nil { // stays open until Wait
		return nil, err
	}
	ready, err := guard.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := guard.Start(); err != nil {
		return nil, err
	}
	_, _ = io.Copy(io.Discard, ready)
	return guard, nil
}

func (g *group) signal(s os.Signal) {
	_ = syscall.Kill(-g.guard.Process.Pid, s.(syscall.Signal))
	if g.command != 0 { // it may have made a group of its own, as timeout(1) does
		_ = syscall.Kill(-g.command, s.(syscall.Signal))
	}
}

func (g *group) close() {
	if g.terminal {
		_ = unix.IoctlSetPointerInt(0, unix.TIOCSPGRP, syscall.Getpgrp())
	}
	g.signal(os.Kill)
	_ = g.guard.Wait()
}
