package tether

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// frontKey is the variable that makes a process a keeper. Its value is the id of the front.
	frontKey = "DIARCHY_TETHER_FRONT"
	// frontCheck is what the kernel sends to a keeper whose front has ended. It also wakes one that is stopped.
	frontCheck = syscall.SIGCONT
	// lingerPoll is how often a keeper looks for processes that linger. No signal tells that one has become a daemon.
	lingerPoll = 25 * time.Millisecond
)

// Split runs this program a second time with the same arguments, as the keeper, and returns when that has ended.
// In the keeper it returns at once with done false, and so it does where /proc is of no use.
//
// The first process, the front, stays in the shell's job together with the command, so the terminal treats both as
// it treats any pipeline. The keeper leaves the job before it starts the command. So it goes on while the job is
// stopped, and outlives a SIGKILL for the whole job. If one of the two is killed, the other kills the command.
// If both are, the kernel kills the command's first process, and nobody its children.
func (j *Job) Split() (_ End, done bool, _ error) {
	if !adoptOrphans() {
		return End{}, false, nil
	}
	if j.front, _ = strconv.Atoi(os.Getenv(frontKey)); j.front != 0 {
		debug.SetTraceback("crash") // so that the front can tell a panic from the command's exit code
		signal.Notify(j.signals, frontCheck)
		j.note(frontCheck) // the front may have ended before this process listened
		return End{}, false, os.Unsetenv(frontKey)
	}
	end, err := j.runKeeper()
	if err != nil {
		err = fmt.Errorf("start the process that keeps the command: %w", err)
	}
	return end, true, err
}

// runKeeper is the whole work of the front.
func (j *Job) runKeeper() (End, error) {
	exe, err := os.Executable()
	if err != nil {
		return End{}, err
	}
	foreign := inherited()
	j.restore = saveTerminal()
	keeper := &exec.Cmd{
		Path: exe, Args: os.Args, Env: append(os.Environ(), frontKey+"="+strconv.Itoa(os.Getpid())),
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, SysProcAttr: &syscall.SysProcAttr{Pdeathsig: frontCheck},
	}
	if err := keeper.Start(); err != nil {
		return End{}, err
	}
	ended := make(chan error, 1)
	go func() { ended <- keeper.Wait() }()
	for {
		select {
		case s := <-j.signals:
			_ = keeper.Process.Signal(j.note(s))
		case err := <-ended:
			end := End{Code: exitCode(err)}
			if !keeper.ProcessState.Exited() {
				end.Survivors = killAll(func(p process) bool { return !foreign[p.id] })
				end.Abandoned = !j.received(syscall.Signal(end.Code - 128)) // else the signal came before the keeper listened
			}
			return end, nil
		}
	}
}

// meaning turns the end of the front into SIGKILL.
func (j *Job) meaning(s syscall.Signal) syscall.Signal {
	switch {
	case s != frontCheck:
		return s
	case os.Getppid() != j.front:
		return syscall.SIGKILL
	}
	return 0
}

func (j *Job) run(ctx context.Context, cmd *exec.Cmd, grace time.Duration) (End, error) {
	if j.front == 0 {
		return j.runInGroup(ctx, cmd, grace)
	}
	runtime.LockOSThread() // the kernel kills the command when this thread ends
	defer runtime.UnlockOSThread()
	children := make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	defer signal.Stop(children)
	job, err := startAndLeave(cmd)
	if err != nil {
		return End{}, err
	}
	defer func() { _ = cmd.Process.Release() }()
	var (
		kill, poll <-chan time.Time
		status     syscall.WaitStatus
		due        time.Time // the end of Linger; zero while the command runs
	)
	noDaemon := func(p process) bool { return p.session == job.session }
	for stop := ctx.Done(); ; {
		select {
		case s := <-j.signals:
			j.passOn(j.note(s), job.group, cmd.Process.Pid)
		case <-stop:
			signalAll(syscall.SIGTERM, everyone)
			stop, kill = nil, time.After(grace)
		case <-kill:
			return End{Code: 128 + int(syscall.SIGKILL), Survivors: killAll(everyone)}, nil
		case <-children:
			if s, ended := reap(cmd.Process.Pid); ended && due.IsZero() {
				status, due, poll = s, time.Now().Add(Linger), time.After(0)
			}
		case <-poll:
			// Only a command that has come to its own end may be outlived: by a daemon, and briefly by others.
			if status.Signaled() || ctx.Err() != nil || j.caught[syscall.SIGKILL] {
				return End{Code: codeOf(status), Survivors: killAll(everyone)}, nil
			}
			left := remaining(noDaemon)
			if len(left) > 0 && time.Now().Before(due) {
				poll = time.After(lingerPoll)
				continue
			}
			end := End{Code: codeOf(status), Survivors: killAll(noDaemon)}
			for _, p := range left {
				if !slices.Contains(end.Survivors, p.pid) {
					end.Overdue = append(end.Overdue, fmt.Sprintf("%d %q", p.pid, p.name))
				}
			}
			return end, nil
		}
	}
}

// startAndLeave starts cmd in the shell's job, and moves this process into a session of its own. It returns this
// process as it was before. Another process group would not do: the kernel hangs up a stopped job whose shell
// has ended only if no process of the job has a parent in the session.
func startAndLeave(cmd *exec.Cmd) (before process, _ error) {
	before, _ = inspect(os.Getpid())
	// A command that uses the terminal in the background stops the whole job, perhaps before this process has left.
	// The command would inherit an ignored signal, but does not inherit a handler.
	for _, s := range []syscall.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU} {
		if !before.ignores(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// The group is 0 if its leader is in another PID namespace. The command can then only inherit it.
	if before.group != 0 && leaveGroup() == nil {
		cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Pgid = true, before.group
	}
	err := cmd.Start()
	_, _ = unix.Setsid() // fails only for the leader of a process group
	return before, err
}

// leaveGroup moves this process into a new process group of its session, where a SIGKILL for the job does not
// reach it. A group's leader could not start a session later, so a child that is killed at once founds the group.
func leaveGroup() error {
	founder := exec.Command("/proc/self/exe", "--help")
	founder.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := founder.Start(); err != nil {
		return err
	}
	_ = founder.Process.Kill()
	defer func() { _ = founder.Wait() }() // its group exists until then
	return unix.Setpgid(0, founder.Process.Pid)
}

// passOn gives a signal for the job to the command, and to those of its processes that are in the job's
// process group or in the command's own.
func (j *Job) passOn(s syscall.Signal, jobGroup, command int) {
	switch s {
	case 0:
	case syscall.SIGKILL:
		signalAll(s, everyone)
	default:
		// Go does not tell who has sent a signal. Many programs give up their clean-up at a second Ctrl-C.
		front, _ := inspect(j.front)
		typed := (s == syscall.SIGINT || s == syscall.SIGQUIT) && front.foreground == jobGroup
		signalAll(s, func(p process) bool { return p.group == command || p.group == jobGroup && !typed })
	}
}
