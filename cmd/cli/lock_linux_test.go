package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A lockNode is the client address of a node for 'diarchy lock'.
type lockNode string

func (n lockNode) lock(t *testing.T, line string, command ...string) *started {
	return start(t, []string{"DIARCHY_ADDR=" + string(n)}, append(strings.Fields("lock "+line), command...)...)
}

// stubborn is a line of the shell for a process that ignores SIGTERM, and prints its id.
const stubborn = `sh -c 'trap "" TERM; echo child $$; exec sleep 1000'`

func printedPID(t *testing.T, p *started, label string) int {
	t.Helper()
	pid, _ := strconv.Atoi(p.await(t, label+` (\d+)\s`)[1])
	return pid
}

func awaitState(t *testing.T, pid int, state string) {
	t.Helper()
	eventually.True(t, fmt.Sprintf("process %d is in the state %q", pid, state), func() bool { return eventually.ProcessState(pid) == state })
}

func endsWith(t *testing.T, p *started, code int, says string) {
	t.Helper()
	if got := p.wait(t); got != code || !strings.Contains(p.output(), says) {
		t.Errorf("%q: exit code %d, want %d and %q", p.cmd.Args[1:], got, code, says)
	}
}

// fatalSignal waits for a process, and returns the signal that has ended it, or -1.
func fatalSignal(t *testing.T, p *started) syscall.Signal {
	t.Helper()
	p.wait(t)
	return p.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal()
}

func TestLock_extended(t *testing.T) {
	t.Parallel()
	a := addresses(t, 3)
	start(t, []string{"TMPDIR=" + tempHere(t)}, "agent", "-dev", "-gossip-bind="+a[0], "-peer-bind="+a[1], "-client-bind="+a[2])
	ready(t, a[2])
	n := lockNode(a[2])
	t.Run("exit codes", n.exitCodes)
	t.Run("no process outlives the lock", n.noProcessOutlives)
	t.Run("the keeper leaves the job first", n.keeperLeavesFirst)
	t.Run("processes linger", n.lingering)
	t.Run("both processes are killed", n.bothKilled)
	t.Run("a wait shorter than an answer", n.shortWait)
	t.Run("a script without #!", n.plainScript)
	t.Run("a process that cannot be killed", n.survivor)
	t.Run("a daemon outlives its command", n.daemon)
	t.Run("a signal ends a waiter", n.signalledWaiter)
	t.Run("a signal ends the command first", n.commandEndsFirst)
	t.Run("terminal", n.terminal)
	t.Run("the terminal after a loss", n.terminalAfterLoss)
}

func (n lockNode) exitCodes(t *testing.T) {
	endsWith(t, n.lock(t, "a -- sh -c", `printf 'token %s \033' $DIARCHY_LOCK_TOKEN; exit 7`), 7, "token 1 \033")
	endsWith(t, n.lock(t, "a -- sh -c", "kill -KILL $$"), 128+9, "")
	endsWith(t, n.lock(t, "a -- no-such-command"), exitNotFound, "not found")
	endsWith(t, n.lock(t, "a true"), exitUsage, "then --")
	endsWith(t, n.lock(t, "a -- "+binary+" lock inner -- sh -c", "exit 5"), 5, "")

	p := n.lock(t, "a -- sh -c", `trap "exit 3" TERM; `+stubborn+" & wait")
	child := printedPID(t, p, "child")
	endsWith(t, n.lock(t, "a --wait 0 -- true"), exitLockBusy, "is held")
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	endsWith(t, p, 3, fmt.Sprintf(`after the command's end: %d "sleep";`, child))
	awaitState(t, child, "")
}

func (n lockNode) lingering(t *testing.T) {
	// The child goes on when the command has been reaped.
	const afterEnd = `(while kill -0 $$ 2>&-; do sleep 0.01; done; %s) &`
	p := n.lock(t, "l --value mine -- sh -c", fmt.Sprintf(afterEnd, `"$0" kv get l`), binary)
	if endsWith(t, p, 0, "mine"); strings.Contains(p.output(), "Warning") {
		t.Errorf("it says %s", p.output())
	}

	p = n.lock(t, "l -- sh -c", fmt.Sprintf(afterEnd, `trap "" TERM; "$0" kv delete l; exec sleep 1000`)+" echo child $!", binary)
	endsWith(t, p, exitLockLost, "the command was ended")
	awaitState(t, printedPID(t, p, "child"), "")
}

// Only the command's first process is then ended.
func (n lockNode) bothKilled(t *testing.T) {
	p := n.lock(t, "b -- sh -c", "echo keeper $PPID; exec "+stubborn)
	child := printedPID(t, p, "child")
	_ = p.cmd.Process.Signal(syscall.SIGSTOP)
	awaitState(t, p.cmd.Process.Pid, "T")
	_, _ = offspring.Signal(printedPID(t, p, "keeper"), os.Kill), p.cmd.Process.Kill()
	awaitState(t, child, "")
}

func (n lockNode) shortWait(t *testing.T) {
	for _, wait := range []string{"1ns", "1ms"} {
		line := "brief --wait " + wait + " -- "
		endsWith(t, n.lock(t, line+binary+" lock "+line+"true"), exitLockBusy, "is held")
		endsWith(t, n.lock(t, line+"echo ran"), 0, "ran")
	}
}

func (n lockNode) plainScript(t *testing.T) {
	// A shell writes the file. A process that another test forks would keep it open, and so busy.
	run := func(content string) *started {
		path := filepath.Join(t.TempDir(), "script")
		if err := exec.Command("sh", "-c", `printf "$1" >"$0" && chmod +x "$0"`, path, content).Run(); err != nil {
			t.Fatal(err)
		}
		return n.lock(t, "p --", path, "a b")
	}
	endsWith(t, run(`echo "$1,${DIARCHY_LOCK_TOKEN:+token}"; exit 4`), 4, "a b,token")
	endsWith(t, run(`\177ELF\0\nexit 4`), exitCannotRun, "exec format error")
}

func (n lockNode) noProcessOutlives(t *testing.T) {
	// These stay in the job's process group, make their own, and become daemons.
	for i, line := range []string{stubborn + " & wait", "exec timeout 1000 " + stubborn, "timeout 1000 " + stubborn + " & wait", "(setsid " + stubborn + " &); sleep 1000"} {
		for how, end := range map[string]func(p *started, name string){
			"lost": func(p *started, name string) {
				must(t, "kv", "delete", name, "--addr", string(n))
				endsWith(t, p, exitLockLost, "the command was ended")
			},
			"killed":     func(p *started, _ string) { _ = p.cmd.Process.Kill() },
			"job-killed": func(p *started, _ string) { _ = offspring.SignalGroup(p.cmd.Process.Pid, syscall.SIGKILL) },
			"keeper-killed": func(p *started, _ string) {
				_ = offspring.Signal(printedPID(t, p, "keeper"), os.Kill)
				endsWith(t, p, exitLockLost, "was killed; the command was ended")
			},
		} {
			name := fmt.Sprint(how, i)
			p := n.lock(t, name+" -- sh -c", "echo keeper $PPID; "+line)
			child := printedPID(t, p, "child")
			end(p, name)
			awaitState(t, child, "")
		}
	}
}

// Otherwise a SIGKILL for the job, just after the command's start, would leave nobody to end the command's children.
func (n lockNode) keeperLeavesFirst(t *testing.T) {
	const compareGroups = `read _ _ _ _ keeper _ </proc/$PPID/stat; read _ _ _ _ own _ </proc/$$/stat; [ $keeper != $own ]`
	for range 10 {
		endsWith(t, n.lock(t, "k -- sh -c", compareGroups), 0, "")
	}
}

// The program may not signal a process of another user, as with sudo.
func (n lockNode) survivor(t *testing.T) {
	const powerless, asNobody = "setpriv --bounding-set=-kill ", "setpriv --reuid=65534 "
	if out, err := exec.Command("sh", "-c", powerless+asNobody+"true").CombinedOutput(); err != nil {
		t.Skipf("needs root and setpriv: %v: %s", err, out)
	}
	p := startCommand(t, exec.Command("sh", "-c", "exec "+powerless+`"$0" lock s --session-timeout 5s --addr "$1" -- `+asNobody+stubborn, binary, string(n)))
	child, err := offspring.Find(printedPID(t, p, "child"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = child.Kill() }()
	must(t, "kv", "delete", "s", "--addr", string(n))
	if said := p.await(t, `Error: .*\n`)[0]; !strings.Contains(said, fmt.Sprintf("[%d] cannot be killed and still run", child.Pid)) {
		t.Errorf("it says %s", said)
	}
}

func (n lockNode) daemon(t *testing.T) {
	// The daemon has its session by the time it closes the pipe.
	goOn := fifo(t)
	p := n.lock(t, "d -- sh -c", `echo daemon $(setsid sh -c 'echo $$; exec sleep 1000 >&- 2>&-' &); read _ <"$0"`, goOn)
	daemon, err := offspring.Find(printedPID(t, p, "daemon"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = daemon.Kill() }()
	if err := os.WriteFile(goOn, []byte("\n"), 0); err != nil {
		t.Fatal(err)
	}
	if endsWith(t, p, 0, ""); eventually.ProcessState(daemon.Pid) == "" {
		t.Error("the daemon was killed")
	}
}

func fifo(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "fifo")
	if err := unix.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// heededSignals leaves out those that the tests were started to ignore, as under nohup: a waiter would inherit that. It is
// set at the start, because signal.Ignored forgets them once a test has asked to be notified.
var heededSignals = slices.DeleteFunc([]os.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGINT}, signal.Ignored)

func (n lockNode) signalledWaiter(t *testing.T) {
	holder := n.lock(t, "w --session-timeout 1h -- sh -c", "echo held; exec sleep 1000")
	holder.await(t, "held")
	const valueBytes = 100_000 // more than the rest of the state
	for _, s := range heededSignals {
		waiter := n.lock(t, "w --session-timeout 1h --value "+strings.Repeat("x", valueBytes)+" -- true")
		eventually.True(t, "the waiter is in the group's state", func() bool { return n.stateBytes(t) > valueBytes })
		_ = waiter.cmd.Process.Signal(s)
		if fatalSignal(t, waiter) != s || waiter.output() != "" {
			t.Errorf("after %q the waiter has ended with %q, and said %q", s, waiter.cmd.ProcessState, waiter.output())
		}
		eventually.True(t, "the waiter has left", func() bool { return n.stateBytes(t) < valueBytes })
	}
	_ = holder.cmd.Process.Kill()
	endsWith(t, n.lock(t, "w -- true"), 0, "") // not after an hour
}

// A signal for the job can end the command and its keeper before the first process has handled it. When that
// process continues, it finds both at once, and sees the keeper's end first in about one run of twenty.
func (n lockNode) commandEndsFirst(t *testing.T) {
	for i := range 60 {
		s := heededSignals[i%len(heededSignals)].(syscall.Signal)
		p := n.lock(t, "f -- sh -c", "echo keeper $PPID; exec sleep 1000")
		keeper := printedPID(t, p, "keeper")
		_ = p.cmd.Process.Signal(syscall.SIGSTOP)
		awaitState(t, p.cmd.Process.Pid, "T")
		_ = offspring.SignalGroup(p.cmd.Process.Pid, s)
		awaitState(t, keeper, "")
		_ = p.cmd.Process.Signal(syscall.SIGCONT)
		if fatalSignal(t, p) != s {
			t.Fatalf("after %q the job has ended with %q, and said %q", s, p.cmd.ProcessState, p.output())
		}
	}
}

func (n lockNode) stateBytes(t *testing.T) int {
	var usage struct{ Size int }
	if err := json.Unmarshal([]byte(must(t, "group", "quota", "kv", "-o", "json", "--addr", string(n))), &usage); err != nil {
		t.Fatal(err)
	}
	return usage.Size
}

// A terminal has an interactive bash.
type terminal struct {
	*started
	keyboard io.Writer
}

func (n lockNode) openTerminal(t *testing.T) terminal {
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if _, noBash := exec.LookPath("bash"); err != nil || noBash != nil {
		t.Skip(err, noBash)
	}
	number, err := unix.IoctlGetUint32(int(master.Fd()), unix.TIOCGPTN)
	if err = errors.Join(err, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer slave.Close()
	// A gate that runs in the background of a script has SIGINT ignored. A caught signal is not inherited.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	shell := &started{cmd: exec.Command("bash", "--norc", "--noprofile", "--noediting", "+o", "history", "-i")}
	shell.cmd.Env = append(os.Environ(), "DIARCHY_ADDR="+string(n), "PS1=ready> ", "LC_ALL=C", "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"))
	shell.cmd.Stdin, shell.cmd.Stdout, shell.cmd.Stderr = slave, slave, slave
	shell.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := shell.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = io.Copy(shell, master) }()
	t.Cleanup(func() {
		_, _, _ = shell.cmd.Process.Signal(syscall.SIGHUP), shell.cmd.Wait(), master.Close()
		if t.Failed() {
			t.Logf("the terminal shows:\n%s", shell.output())
		}
	})
	return terminal{shell, master}
}

// enter types keys, and waits for a pattern that their echo must not match.
func (term terminal) enter(t *testing.T, keys, pattern string) {
	t.Helper()
	fmt.Fprint(term.keyboard, keys)
	term.await(t, pattern)
}

func (n lockNode) terminal(t *testing.T) {
	term := n.openTerminal(t)

	// Both the command and its neighbours in a pipeline may read the terminal.
	term.enter(t, `echo piped | diarchy lock t -- sh -c 'read a; echo $a-$((1)) >&2; read b </dev/tty; echo $b' | `+
		`{ read b; echo $b-2; read c </dev/tty; echo $c-3; }`+"\n", "piped-1")
	term.enter(t, "one\n", "one-2")
	term.enter(t, "two\n", "two-3")

	// Ctrl-C ends a script, also if the command has a process group of its own.
	for i, wrapper := range []string{"", "timeout 1000"} {
		term.enter(t, fmt.Sprintf(`bash -c 'diarchy lock t -- %s sh -c "echo began-\$((%d)); exec sleep 1000"; exit 9'`+"\n", wrapper, i), fmt.Sprint("began-", i))
		term.enter(t, "\x03", fmt.Sprintf(`(?s)began-%d.*\^C.*ready> `, i))
		term.enter(t, fmt.Sprintf("echo script-%d-$?\n", i), fmt.Sprintf("script-%d-130", i))
	}

	// The command gets one signal for one Ctrl-C. The keeper is held up, or two could merge.
	term.enter(t, `diarchy lock t -- sh -c 'trap "echo got-\$((n+=1))" INT; trap "echo total-\$n; exit" USR1; `+
		`echo relay $PPID; while :; do sleep 1000 & wait; done'`+"\n", `relay \d+\s`)
	relay := printedPID(t, term.started, "relay")
	_ = offspring.Signal(relay, syscall.SIGSTOP)
	awaitState(t, relay, "T")
	term.enter(t, "\x03", "got-1")
	_, _ = offspring.Signal(relay, syscall.SIGUSR1), offspring.Signal(relay, syscall.SIGCONT)
	if total := term.await(t, `(?s)total-(\d).*ready> `)[1]; total != "1" {
		t.Errorf("the command got %s signals", total)
	}

	// A job that is stopped keeps its lock, because its keeper runs on.
	term.enter(t, `diarchy lock t -- sh -c 'echo keeper $PPID command $$; read a; echo $a-4' &`+"\n", `command \d+\s`)
	keeper, command := printedPID(t, term.started, "keeper"), printedPID(t, term.started, "command")
	awaitState(t, command, "T")
	term.enter(t, "wait; fg\n", "[Ss]topped")
	awaitState(t, command, "S")
	term.enter(t, "\x1a", `(?s)\^Z.*Stopped`)
	awaitState(t, command, "T")
	awaitState(t, keeper, "S")
	term.enter(t, "fg; echo job-$?\nthree\n", `(?s)three-4.*job-0`)
}

func (n lockNode) terminalAfterLoss(t *testing.T) {
	term := n.openTerminal(t)
	// An interactive shell takes the terminal for a process group of its own. The other command only sets modes.
	for i, shell := range []string{"bash --norc -i", "sh"} {
		script := filepath.Join(t.TempDir(), "script")
		text := fmt.Sprintf(`before=$(stty -g)
			diarchy lock u --session-timeout 5s -- %s -c 'stty -echo -icanon; diarchy kv delete u; read a'
			code=$?; test "$(stty -g)" = "$before"; echo ended-%d-$code-$?; read a; echo $a-%[2]d`, shell, i)
		if err := os.WriteFile(script, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(term.keyboard, "sh", script)
		if got := term.await(t, fmt.Sprintf(`ended-%d-(\d+-\d)`, i))[1]; got != "76-0" {
			t.Fatalf("%s: the exit code, and whether the modes differ: %s", shell, got)
		}
		term.enter(t, "typed\n", fmt.Sprintf(`(?s)typed-%d.*ready> `, i))
	}
	// What a command sets on purpose stays.
	term.enter(t, "diarchy lock u -- stty -echo; stty\n", `(?s)speed.*-echo\s`)
}
