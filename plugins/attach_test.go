//go:build unix

package plugins_test

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// byHand starts a probe as a debugger would. Its standard input is at its end at once.
func byHand(t *testing.T, socket string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(eventually.Context(t), self(t))
	cmd.Env, cmd.Stdin = append(role(t, "probe").Env, fsmpb.DebugSocketKey+"="+socket), strings.NewReader("")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return cmd
}

func attacherFor(t *testing.T, socket string, others fsm.Factory) fsm.Factory {
	t.Helper()
	a, err := plugins.NewAttacher(socket)
	if err != nil {
		t.Fatal(err)
	}
	return a.Factory(others)
}

func TestAttachToOneProcessAfterTheOther(t *testing.T) {
	socket := filepath.Join(runDir(t), "s")
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	stale.Close()
	_, usual := factoryOf(t, role(t, "probe"))
	factory := attacherFor(t, socket, usual)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := factory(ended); !errors.Is(err, context.Canceled) {
		t.Fatalf("without a plugin: %v", err)
	}
	attach := func() (*exec.Cmd, fsm.Machine, fsm.Opened) {
		process := byHand(t, socket)
		m, o := opened(t, factory)
		if got := query(t, m, "pid"); got != strconv.Itoa(process.Process.Pid) {
			t.Fatalf("process %s answers, not the one that was started by hand", got)
		}
		if _, err := os.Lstat(socket); err == nil {
			t.Error("another host could still attach")
		}
		return process, m, o
	}

	process, m, o := attach()
	if query(t, open(t, factory), "pid") == query(t, m, "pid") {
		t.Error("one process serves two machines")
	}
	_ = process.Process.Kill()
	<-o.Lost
	if err := m.Close(); err != nil {
		t.Errorf("closing a machine whose process has ended: %v", err)
	}

	_, m, _ = attach()
	if _, err := apply(m, "exit 3"); !errors.Is(err, fsm.ErrLost) || !errors.Is(err, fsm.ErrDetached) {
		t.Errorf("a crash gave %v", err)
	}
	_ = m.Close()

	process, m, _ = attach()
	if r, err := apply(m, "hello"); err != nil || string(r.Value) != "1@2: hello" {
		t.Errorf("got %q, %v", r.Value, err)
	}
	if err := errors.Join(m.Close(), process.Wait()); err != nil {
		t.Errorf("the process must end with its machine: %v", err)
	}
}

func TestAttachRefusesWhatIsNoSocketOfOurs(t *testing.T) {
	dir := runDir(t)
	file := filepath.Join(dir, "machine.go")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	refused := map[string]string{file: "is no socket", dir: "is no socket", dir + "/none/s": "no such file", dir + "/" + strings.Repeat("s", 100): "shorter"}
	foreign, err := net.Listen("unix", dir+"/foreign")
	if err != nil {
		t.Fatal(err)
	}
	defer foreign.Close()
	if os.Chown(dir+"/foreign", 54321, -1) == nil { // only root can
		refused[dir+"/foreign"] = "another user"
	}
	for socket, want := range refused {
		if _, err := plugins.NewAttacher(socket); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, expected %q", socket, err, want)
		}
	}
	if err := byHand(t, file).Wait(); err == nil {
		t.Error("the plugin has ended without an error")
	}
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() {
		t.Errorf("the plugin has replaced a file by its socket: %v", err)
	}
}

func TestPluginOfANodeIgnoresTheDebugSocket(t *testing.T) {
	spec := role(t, "probe")
	spec.Env = append(spec.Env, fsmpb.DebugSocketKey+"="+filepath.Join(runDir(t), "s"))
	_, factory := factoryOf(t, spec)
	open(t, factory)
}
