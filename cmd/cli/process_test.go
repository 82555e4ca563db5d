//go:build unix

package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// started is a diarchy process and its output so far.
type started struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has ended, and all its output is there
	mu   sync.Mutex
	out  bytes.Buffer
}

func (s *started) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(b)
}

func (s *started) output() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.String()
}

// start runs the binary in its own process group.
func start(t *testing.T, env []string, args ...string) *started {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return startCommand(t, cmd)
}

func startCommand(t *testing.T, cmd *exec.Cmd) *started {
	t.Helper()
	s := &started{cmd: cmd, done: make(chan struct{})}
	s.cmd.Stdout, s.cmd.Stderr = s, s
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = s.cmd.Wait() // the method "wait" returns the exit code
		close(s.done)
	}()
	t.Cleanup(func() {
		_ = s.cmd.Process.Kill()
		if t.Failed() {
			t.Logf("output of %v:\n%s", cmd.Args[1:], s.output())
		}
	})
	return s
}

func (s *started) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// wait waits until the process ends, and returns its exit code.
func (s *started) wait(t *testing.T) int {
	t.Helper()
	select {
	case <-s.done:
		return s.cmd.ProcessState.ExitCode()
	case <-time.After(eventually.Patience):
		_ = s.cmd.Process.Signal(syscall.SIGQUIT) // makes it print what its goroutines do
		select {
		case <-s.done:
		case <-time.After(5 * time.Second):
		}
		t.Fatalf("still runs after %s:\n%s", eventually.Patience, s.output())
		return -1
	}
}

// await waits until the output matches a pattern, and returns the submatches.
func (s *started) await(t *testing.T, pattern string) []string {
	t.Helper()
	re := regexp.MustCompile(pattern)
	var found []string
	eventually.True(t, "output matches "+pattern, func() bool {
		ended := s.ended()
		if found = re.FindStringSubmatch(s.output()); found == nil && ended {
			t.Fatalf("the process has ended, and its output does not match %s", pattern)
		}
		return found != nil
	})
	return found
}

// processesOf returns the running processes whose command line contains a text.
func processesOf(text string) []int {
	var out []int
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range all {
		line, err := os.ReadFile(path)
		if err != nil || !strings.Contains(strings.ReplaceAll(string(line), "\x00", " "), text) {
			continue
		}
		stat, err := os.ReadFile(filepath.Join(filepath.Dir(path), "stat"))
		if _, after, ok := strings.Cut(string(stat), ") "); err != nil || !ok || after[0] == 'Z' {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		out = append(out, pid)
	}
	return out
}

func needProc(t *testing.T) {
	if _, err := os.Stat("/proc/self/cmdline"); err != nil {
		t.Skip("looks for processes in /proc")
	}
}

// tempHere creates a temporary directory with a short path. A test can start a process with
// this directory as TMPDIR, and then find all files that the process has left.
func tempHere(t *testing.T) string {
	t.Helper()
	dir, err := shorttemp.Mkdir("dt")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// smallDev has the arguments of a 'diarchy dev' with only one node and one group. Tests of how
// processes end use it.
var smallDev = []string{"dev", "--any-ports", "--nodes", "1", "--engine", "vsr"}

// devProcesses waits until 'diarchy dev' has listed its nodes and plugins, and returns
// their processes.
func devProcesses(t *testing.T, d *started, nodesWant, pluginsWant int) (nodes, plugins []int) {
	t.Helper()
	d.await(t, "Ctrl-C ends it")
	find := func(pattern string) (out []int) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(d.output(), -1) {
			pid, _ := strconv.Atoi(m[1])
			out = append(out, pid)
		}
		return out
	}
	nodes, plugins = find(`(?m)^n\d +(\d+) +127`), find(`(?m)^kv-\S+ +\S+ +n\d +\w+ +(\d+)$`)
	if len(nodes) != nodesWant || len(plugins) != pluginsWant {
		t.Fatalf("nodes %v and plugins %v, expected %d and %d", nodes, plugins, nodesWant, pluginsWant)
	}
	return nodes, plugins
}

// The function "gone" waits until all processes have ended.
func gone(t *testing.T, pids []int) {
	t.Helper()
	for _, pid := range pids {
		eventually.True(t, fmt.Sprintf("process %d is gone", pid), func() bool { return eventually.ProcessState(pid) == "" })
	}
}

func TestDevFromStartToCtrlC(t *testing.T) {
	t.Parallel()
	needProc(t)
	tmp := tempHere(t)
	d := start(t, []string{"TMPDIR=" + tmp}, "dev", "--any-ports")
	_, plugins := devProcesses(t, d, 3, 3*len(engines))
	out := d.output()
	home := regexp.MustCompile(`logs +(\S+)/n\*`).FindStringSubmatch(out)[1]
	if n := len(processesOf(home + "/n")); n != 3 {
		t.Errorf("%d node processes, expected 3", n)
	}
	// Run the printed commands in a shell.
	_, script, _ := strings.Cut(out, "In another shell:")
	script, _, _ = strings.Cut(script, "Ctrl-C")
	shell := exec.Command("sh", "-ec", script)
	said, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("the printed commands: %v\n%s\n%s", err, script, said)
	}
	if want := "revision 1\nhello\nkv-"; !strings.HasPrefix(string(said), want) || !strings.Contains(string(said), ": plugin:kv, engine ") {
		t.Errorf("the printed commands gave\n%s\nexpected\n%s and the group's status", said, want)
	}
	if err := offspring.SignalGroup(d.cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if code := d.wait(t); code != 0 {
		t.Errorf("Ctrl-C: exit code %d", code)
	}
	eventually.True(t, "no process is left", func() bool { return len(processesOf(tmp)) == 0 })
	gone(t, plugins)
	if left, _ := filepath.Glob(tmp + "/*"); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}

func TestDevSecondCtrlCKillsAtOnce(t *testing.T) {
	t.Parallel()
	needProc(t)
	tmp := tempHere(t)
	d := start(t, nil, append(smallDev, "--data-dir", tmp+"/d")...)
	nodes, plugins := devProcesses(t, d, 1, 1)
	// Nodes that are stopped with SIGSTOP cannot shut down normally.
	for _, pid := range processesOf(tmp + "/d/n") {
		_ = offspring.Signal(pid, syscall.SIGSTOP)
	}
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	d.await(t, "again to stop at once")
	eventually.True(t, "another Ctrl-C ends it", func() bool { // signals that follow the first closely count as one with it
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		return d.ended() || strings.Contains(d.output(), "stopped at once")
	})
	if code := d.wait(t); code != 1 || !strings.Contains(d.output(), "stopped at once") {
		t.Errorf("exit code %d, expected 1 and that it has stopped at once", code)
	}
	eventually.True(t, "no process is left", func() bool { return len(processesOf(tmp)) == 0 })
	gone(t, append(nodes, plugins...))
}

// If 'diarchy dev' is killed with SIGKILL, its nodes and plugins must end too. The
// directory of the killed run remains, and the next 'diarchy dev' reports it.
func TestDevKilled(t *testing.T) {
	t.Parallel()
	needProc(t)
	tmp := tempHere(t)
	d := start(t, []string{"TMPDIR=" + tmp}, smallDev...)
	nodes, plugins := devProcesses(t, d, 1, 1)
	if err := d.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	gone(t, append(nodes, plugins...))
	t.Logf("all processes were gone %s after SIGKILL", time.Since(killed).Round(time.Millisecond))
	left, _ := filepath.Glob(tmp + "/diarchy-dev-*")
	if len(left) != 1 {
		t.Fatalf("left over: %v, expected one directory", left)
	}
	next := start(t, []string{"TMPDIR=" + tmp}, smallDev...)
	next.await(t, regexp.QuoteMeta("left over from a dev that was killed: "+left[0]))
	_ = next.cmd.Process.Signal(syscall.SIGINT)
	next.wait(t)
}

// If the go tool is killed, the program that 'go run' has started must end.
func TestDevEndsWithGoRun_extended(t *testing.T) {
	t.Parallel()
	needProc(t)
	tmp := tempHere(t)
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", append([]string{"run", program.Flags, "./cmd/diarchy"}, smallDev...)...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "TMPDIR="+tmp)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	s := startCommand(t, cmd)
	defer func() { _ = offspring.SignalGroup(s.cmd.Process.Pid, syscall.SIGKILL) }()
	for s.output() == "" && !s.ended() { // without a time limit, because the go tool may have to build the program
		time.Sleep(50 * time.Millisecond)
	}
	nodes, plugins := devProcesses(t, s, 1, 1)
	for _, pid := range processesOf(strings.Join(smallDev, " ")) { // the program is no descendant once the go tool is gone
		if group, _ := syscall.Getpgid(pid); group == s.cmd.Process.Pid {
			if p, err := offspring.Find(pid); err == nil {
				t.Cleanup(func() { _ = p.Kill() })
			}
		}
	}
	if err := s.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	gone(t, append(nodes, plugins...))
	t.Logf("all processes were gone %s after SIGKILL of the go tool", time.Since(killed).Round(time.Millisecond))
}

func TestGoRunIsNoticedWhereverItsCacheIs(t *testing.T) {
	for exe, want := range map[string]bool{
		"/tmp/go-build123/b001/exe/diarchy":                    true,
		"/cache/20/" + strings.Repeat("2a", 32) + "-d/diarchy": true,
		"/usr/bin/diarchy":                                     false,
	} {
		if parentWatch(exe) != want {
			t.Errorf("%s: expected %v", exe, want)
		}
	}
}

func TestDevContinuesFromItsDirectory_extended(t *testing.T) {
	t.Parallel()
	tmp := tempHere(t)
	for i, want := range []string{"revision 1\n", "revision 2\n"} {
		d := start(t, nil, "dev", "--any-ports", "--data-dir", tmp+"/d")
		addr := d.await(t, `DIARCHY_ADDR=(\S+,\S+,\S+)`)[1] // so commands work while any node is down
		d.await(t, "Ctrl-C ends it")
		if i == 1 {
			if got := must(t, "kv", "get", "kept", "-g", "kv-raft", "--addr", addr); got != "first\n" {
				t.Errorf("after a restart the key holds %q", got)
			}
		}
		if got := must(t, "kv", "put", "kept", "first", "-g", "kv-raft", "--addr", addr); got != want {
			t.Errorf("put gave %q, expected %q", got, want)
		}
		if i == 1 && !strings.Contains(d.output(), "kv-raft on vsr") {
			t.Errorf("the group has switched its engine, but dev says\n%s", d.output())
		}
		if i == 0 {
			var got string
			eventually.NoError(t, "nothing stands in the way of a switch", func() error { // as an election would
				if got, _ = diarchy(t, "group", "engine", "kv-raft", "vsr", "--addr", addr); strings.Contains(got, "cannot switch") {
					return errors.New(got)
				}
				return nil
			})
			if !strings.HasSuffix(got, "group kv-raft has switched from raft to vsr\n") {
				t.Errorf("group engine:\n%s", got)
			}
			second := start(t, nil, "dev", "--any-ports", "--data-dir", tmp+"/d")
			if code := second.wait(t); code != 1 || !strings.Contains(second.output(), "in use by another run") {
				t.Errorf("two runs in one directory: exit code %d\n%s", code, second.output())
			}
		}
		_ = d.cmd.Process.Signal(syscall.SIGTERM)
		if code := d.wait(t); code != 0 {
			t.Errorf("SIGTERM: exit code %d", code)
		}
	}
	more := start(t, nil, "dev", "--nodes", "5", "--data-dir", tmp+"/d")
	if code := more.wait(t); code != 1 || !strings.Contains(more.output(), "holds 3 nodes, not 5") {
		t.Errorf("another number of nodes: exit code %d\n%s", code, more.output())
	}
}

// This test needs a quiet computer: the check has time limits of its own, for each step and for the
// whole, and a cluster that misses them is not well.
func TestDevCheck_alone(t *testing.T) {
	c := start(t, []string{"TMPDIR=" + tempHere(t)}, "dev", "--check", "--any-ports")
	if code := c.wait(t); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	t.Logf("\n%s", c.output())
	want := []string{"3 nodes are up", "all is well"}
	for _, e := range engineNames() {
		for _, said := range []string{
			"wrote 1000 keys", "read 1000 keys linearizably", "killed the leader", "continued without it",
			"a timer set under the dead leader has fired", "a client has followed the events", "a lock has kept its holder",
			"restarted n", "killed the plugin", "switched to ", "read 1201 keys linearizably", "compared the state of 3 replicas",
		} {
			want = append(want, "kv-"+e+": "+said)
		}
	}
	for _, w := range want {
		if !strings.Contains(c.output(), w) {
			t.Errorf("the output does not contain %q", w)
		}
	}
	checkFigures(t, c.output())
}

// checkFigures checks the table of measurements. Each line must have a value for each
// engine, and be at most 100 characters long.
func checkFigures(t *testing.T, out string) {
	t.Helper()
	_, table, _ := strings.Cut(out, "\n\n")
	table, _, _ = strings.Cut(table, "\n\n")
	lines := strings.Split(table, "\n")
	for _, line := range lines {
		if cells := regexp.MustCompile(` {3,}`).Split(strings.TrimRight(line, " "), -1); len(cells) != 1+len(engines) || len([]rune(line)) > 100 {
			t.Errorf("%d cells, %d columns: %q", len(cells), len([]rune(line)), line)
		}
	}
	if len(lines) < 8 {
		t.Errorf("a table of %d lines", len(lines))
	}
}

// 'diarchy dev --break' injects one fault each time. The check must find it on each
// engine, and report the right reason.
func TestDevCheckFindsWhatIsBroken_long(t *testing.T) {
	t.Parallel()
	want := map[string]string{
		"skip-write":    `read: ` + mark.Unsafe + `1 of 1000 reads are wrong: key check/first/\d+ was acknowledged but is missing`,
		"stale-read":    `read everything: ` + mark.Unsafe + `\d+ of 1201 reads are wrong: key \S+ holds "\S+", but "\S+" was acknowledged`,
		"lose-replica":  `restart it: node n\d has not come back`,
		"corrupt-state": `compare: ` + mark.Unsafe + `the replicas differ( at command \d+|: n3 is quarantined: its results differ)`,
		"no-leader":     `write without it: no write was acknowledged in the \d+s since the leader was killed`,
	}
	for _, engine := range engineNames() {
		for _, how := range dev.Breaks {
			t.Run(engine+"/"+how, func(t *testing.T) {
				t.Parallel()
				c := start(t, []string{"TMPDIR=" + tempHere(t)}, "dev", "--any-ports", "--engine", engine, "--break", how)
				if code := c.wait(t); code != 1 {
					t.Errorf("exit code %d, expected 1", code)
				}
				if !regexp.MustCompile("check failed: group kv-" + engine + ": .*" + want[how]).MatchString(c.output()) {
					t.Errorf("expected the reason %s; the output is\n%s", want[how], c.output())
				}
			})
		}
	}
}
