//go:build unix

package cli

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/sdks/python"
)

func kvByHand(t *testing.T, socket string) *started {
	t.Helper()
	return start(t, []string{"DIARCHY_DEBUG_SOCKET=" + socket}, "plugin-serve", "kv")
}

func awaitMachine(t *testing.T, addr string) {
	t.Helper()
	eventually.True(t, "the machine runs", func() bool { _, code := diarchy(t, "ready", addr); return code == 0 })
}

func executable(t *testing.T, path, script string) string {
	t.Helper()
	syscall.ForkLock.RLock() // a child of another test must not inherit the open file
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// SIGSTOP stands for a breakpoint. The plugin stays there several times as long as its deadlines allow.
func TestAttachedPluginOutlastsEveryDeadline_extended(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		dir := tempHere(t)
		socket := filepath.Join(dir, "s")
		sum, err := filehash.SHA256(binary)
		if err != nil {
			t.Fatal(err)
		}
		blocks := strings.Replace(dev.PluginBlock("kv", binary, sum, nil, "plugin-serve", "kv"), "{\n", "{\n  batch_deadline = \"1s\"\n  load_deadline = \"1s\"\n", 1) +
			fmt.Sprintf("group \"kv\" {\n  engine = %q\n  machine = \"plugin:kv\"\n  replicas = 1\n}\n", engine)
		cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 1, Blocks: blocks, AnyPorts: true, DebugSocket: socket})
		if err := cl.Start(eventually.Context(t)); err != nil {
			t.Fatal(err)
		}
		machineIs := func(state string) (restarts int) {
			t.Helper()
			s, err := cl.AwaitGroup(eventually.Context(t), "kv", func(s *pb.GroupStatusResponse) error {
				if got := s.GetReplicas()[0].GetMachine().GetState(); got != state {
					return fmt.Errorf("the machine is %s, not %s", got, state)
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			return int(s.GetReplicas()[0].GetMachine().GetRestarts())
		}
		addr := "--addr=" + cl.Nodes[0].ClientAddr()
		plugin := kvByHand(t, socket)
		machineIs("running")
		must(t, "kv", "put", "a", "before", "-g", "kv", addr)

		_ = plugin.cmd.Process.Signal(syscall.SIGSTOP)
		put := start(t, nil, "kv", "put", "a", "after", "-g", "kv", addr, "--timeout=10m")
		machineIs("slow")
		if out, code := diarchy(t, "kv", "get", "a", "-g", "kv", addr, "--timeout=3s"); code == 0 || put.ended() {
			t.Fatalf("a machine that stands still has answered: %s%s", out, put.output())
		}
		_ = plugin.cmd.Process.Signal(syscall.SIGCONT)
		if code, restarts := put.wait(t), machineIs("running"); code != 0 || restarts != 0 || plugin.ended() {
			t.Fatalf("after the pause, the command's exit code is %d, and the machine was restarted %d times", code, restarts)
		}
	})
}

func TestDevAttachesToOnePluginAfterTheOther_extended(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	socket, backup := filepath.Join(dir, "s"), filepath.Join(dir, "backup")
	program := executable(t, filepath.Join(dir, "kv"), "exec '"+binary+"' plugin-serve kv")
	d := start(t, []string{"TMPDIR=" + dir}, "dev", "--any-ports", "--engine", "vsr", "--plugin", program, "--attach", socket)
	addr := "--addr=" + d.await(t, `(?s)DIARCHY_ADDR=([^,\s]+)\n.*DIARCHY_DEBUG_SOCKET=`)[1]
	holds := func(want string) {
		t.Helper()
		awaitMachine(t, addr)
		if got := must(t, "kv", "get", "a", "-g", "kv-vsr", addr, "--timeout=1m"); strings.TrimSpace(got) != want {
			t.Fatalf("got %q, expected %q", got, want)
		}
	}
	plugin := kvByHand(t, socket)
	awaitMachine(t, addr)
	must(t, "kv", "put", "a", "1", "-g", "kv-vsr", addr)
	must(t, "group", "snapshot", "save", "kv-vsr", backup, addr)
	must(t, "kv", "put", "a", "2", "-g", "kv-vsr", addr)
	_ = plugin.cmd.Process.Kill()
	plugin.wait(t)
	plugin = kvByHand(t, socket)
	holds("2")

	// The backup is tried on a process of the node's own, and then needs a new machine.
	restore := start(t, nil, "group", "snapshot", "restore", "kv-vsr", backup, addr, "--confirm=kv-vsr", "--timeout=1m")
	if code := plugin.wait(t); code != 0 {
		t.Errorf("the plugin has ended with %d", code)
	}
	plugin = kvByHand(t, socket)
	if code := restore.wait(t); code != 0 {
		t.Fatalf("the restore has ended with %d", code)
	}
	holds("1")
	export := filepath.Join(dir, "export")
	must(t, "kv", "put", "a", "3", "-g", "kv-vsr", addr)
	must(t, "group", "export", "kv-vsr", export, addr)
	t.Run("replay", func(t *testing.T) { debugReplay(t, export, program) })
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	if code := max(d.wait(t), plugin.wait(t)); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

// debugReplay gets an export of three commands, with a restore before the last.
func debugReplay(t *testing.T, export, program string) {
	dir := tempHere(t)
	socket := filepath.Join(dir, "s")
	r := start(t, nil, "plugin", "replay", export, program, "--attach", socket)
	r.await(t, "DIARCHY_DEBUG_SOCKET=")
	first := kvByHand(t, socket)
	r.await(t, "needs a new process")
	if code := max(first.wait(t), kvByHand(t, socket).wait(t), r.wait(t)); code != 0 {
		t.Errorf("--attach: exit code %d", code)
	}
	r.await(t, "Commands: 3,")

	r = start(t, nil, "plugin", "replay", export, program, "--debug")
	if code := r.wait(t); code != 0 || strings.Count(r.output(), "the plugin waits") != 2 || !strings.Contains(r.output(), "Commands: 3,") {
		t.Errorf("--debug must start two processes; its exit code is %d", code)
	}

	executable(t, filepath.Join(dir, "dlv"), `echo "dlv $1 $3 $4 $GREETING"`)
	r = start(t, []string{"PATH=" + dir}, "plugin", "replay", export, binary, "--debug", "--env", "GREETING=hello", "--", "plugin-serve", "kv")
	r.await(t, "(?s)dlv exec -- plugin-serve hello.*the debugger has ended before the replay")
	if code := r.wait(t); code != 1 {
		t.Errorf("after the end of the debugger: exit code %d", code)
	}
}

func TestDevRunsGoUnderDelve_extended(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	env, args := []string{"TMPDIR=" + dir, "PATH=" + dir}, []string{"dev", "--any-ports", "--plugin", binary, "--debug"}
	if d := start(t, env, args...); d.wait(t) != 1 || !strings.Contains(d.output(), "go install") {
		t.Errorf("without delve: %s", d.output())
	}
	executable(t, filepath.Join(dir, "dlv"), `"$2" plugin-serve kv & echo "dlv $1"; read line; exit "$line"`)
	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), env...)
	d, keyboard := startWithKeyboard(t, cmd)
	addr := d.await(t, `(?s)DIARCHY_ADDR=(\S+).*dlv exec`)[1]
	awaitMachine(t, "--addr="+addr)
	fmt.Fprintln(keyboard, "130")     // as after Ctrl-C
	if code := d.wait(t); code != 0 { // it ends with its debugger
		t.Errorf("exit code %d", code)
	}
}

func startWithKeyboard(t *testing.T, cmd *exec.Cmd) (*started, io.Writer) {
	t.Helper()
	keyboard, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	return startCommand(t, cmd), keyboard
}

// The examples that 'dev' prints come from a process that must pass the breakpoint.
func TestDevStopsAtABreakpoint_python(t *testing.T) {
	t.Parallel()
	if _, err := python.Interpreter(t.Context()); err != nil {
		t.Skip(err)
	}
	dir := tempHere(t)
	project := filepath.Join(dir, "orders")
	must(t, "plugin", "new", "orders", "--lang", "python", "--dir", project)
	const line = "        self.items[item] = Stock("
	write(t, project+"/machine.py", strings.Replace(readAll(t, project+"/machine.py"), line, "        breakpoint()\n"+line, 1))
	cmd := exec.Command(binary, "dev", "--any-ports", "--plugin", project, "--debug")
	cmd.Env = append(os.Environ(), "TMPDIR="+dir)
	d, keyboard := startWithKeyboard(t, cmd)
	addr := d.await(t, `(?s)DIARCHY_ADDR=(\S+).*propose orders-raft '\{`)[1]
	add := start(t, nil, "propose", "orders-raft", `{"add":{"item":"apples","count":3}}`, "--addr", addr, "--timeout=10m")
	d.await(t, `\(Pdb\)`)
	fmt.Fprintln(keyboard, "list\np item * count\ncontinue")
	d.await(t, `(?s)def add\(self.*applesapplesapples`)
	add.await(t, `"count":3`)
	_ = d.cmd.Process.Signal(syscall.SIGTERM)
	if code := d.wait(t); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
