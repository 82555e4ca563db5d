//go:build unix

package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// roleVar is an environment variable. If it is set, the test binary runs no tests, but
// plays the role that the variable names (see TestMain).
const roleVar = "DEV_TEST_ROLE"

func TestMain(m *testing.M) {
	switch os.Getenv(roleVar) {
	case "":
		goleak.VerifyTestMain(m)
	case "sleeper": // ignores SIGTERM and its standard input
		signal.Ignore(syscall.SIGTERM)
		fmt.Println("ready")
		time.Sleep(time.Hour)
	case "watcher": // ends when its parent exits
		gone := make(chan struct{})
		WatchParent(func() { close(gone) })
		<-gone
	case "harmed":
		show := func(f Faults) { fmt.Println("disk slower by", f.Disk.Slow) }
		if err := AcceptFaults(show, func() { os.Exit(0) }); err != nil {
			panic(err)
		}
		select {}
	case "polite":
		c := make(chan os.Signal, 1)
		signal.Notify(c, syscall.SIGTERM)
		fmt.Println("ready")
		<-c
		fmt.Println("bye")
	case "parent sleeper", "parent watcher":
		parent(strings.TrimPrefix(os.Getenv(roleVar), "parent "))
	}
}

// parent starts a child with the given role, prints the child's process id and waits.
func parent(role string) {
	tree := NewTree()
	tree.noDeathSignal = role == "watcher"
	p, err := tree.Start(self(role))
	if err != nil {
		panic(err)
	}
	fmt.Println(p.PID())
	time.Sleep(time.Hour)
}

func self(role string) Spec {
	path, err := os.Executable()
	if err != nil {
		panic(err)
	}
	return Spec{Name: role, Path: path, Env: append(os.Environ(), roleVar+"="+role)}
}

func logFile(t *testing.T) *os.File {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func logged(t *testing.T, f *os.File, text string) {
	t.Helper()
	eventually.True(t, "log holds "+text, func() bool {
		b, _ := os.ReadFile(f.Name())
		return strings.Contains(string(b), text)
	})
}

func TestCloseTerminatesGracefully(t *testing.T) {
	tree := NewTree()
	spec := self("polite")
	spec.Log = logFile(t)
	p, err := tree.Start(spec)
	if err != nil {
		t.Fatal(err)
	}
	logged(t, spec.Log, "ready")
	if err := tree.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	logged(t, spec.Log, "bye")
	if p.Err() != nil {
		t.Fatalf("ended with %v", p.Err())
	}
	if _, err := tree.Start(spec); !errors.Is(err, errClosed) {
		t.Fatalf("a closed tree starts processes: %v", err)
	}
}

func TestCloseKillsAnUnresponsiveProcess(t *testing.T) {
	tree := NewTree()
	spec := self("sleeper")
	spec.Log = logFile(t)
	p, err := tree.Start(spec)
	if err != nil {
		t.Fatal(err)
	}
	logged(t, spec.Log, "ready")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := tree.Close(ctx); err == nil {
		t.Fatal("a process that ignores SIGTERM was not reported")
	}
	if s := eventually.ProcessState(p.PID()); s != "" {
		t.Fatalf("process is left in state %s", s)
	}
}

func TestPauseResumeKillRestart(t *testing.T) {
	tree := NewTree()
	defer tree.Kill()
	p, err := tree.Start(self("sleeper"))
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Pause(); err != nil {
		t.Fatal(err)
	}
	if runtime.GOOS == "linux" { // other systems do not tell
		eventually.True(t, "paused", func() bool { return eventually.ProcessState(p.PID()) == "T" })
	}
	if err := p.Resume(); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "resumed", func() bool { return eventually.ProcessState(p.PID()) != "T" })
	p.Kill()
	if p.Err() == nil || eventually.ProcessState(p.PID()) != "" {
		t.Fatal("after Kill, the process still runs or has ended without an error")
	}
	again, err := tree.Restart(p)
	if err != nil {
		t.Fatal(err)
	}
	if again.PID() == p.PID() || eventually.ProcessState(again.PID()) == "" {
		t.Fatal("not restarted")
	}
}

// TestFaultsReachAProcess: when Inject returns, a running process has the new faults. A
// paused process gets them when it is resumed. For a process that has exited, Inject
// returns an error.
func TestFaultsReachAProcess(t *testing.T) {
	tree := NewTree()
	defer tree.Kill()
	spec := self("harmed")
	spec.Log, spec.Faults = logFile(t), true
	p, err := tree.Start(spec)
	if err != nil {
		t.Fatal(err)
	}
	slow := func(d time.Duration) error { return p.Inject(Faults{Disk: DiskFault{Slow: d}}) }
	if err := slow(time.Second); err != nil {
		t.Fatal(err)
	}
	if b, _ := os.ReadFile(spec.Log.Name()); !strings.Contains(string(b), "slower by 1s") {
		t.Errorf("after Inject the process has printed %q", b)
	}
	if err := p.Pause(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(slow(2*time.Second), slow(3*time.Second), p.Resume(), slow(4*time.Second)); err != nil {
		t.Fatal(err)
	}
	if b, _ := os.ReadFile(spec.Log.Name()); !strings.HasSuffix(string(b), "by 2s\ndisk slower by 3s\ndisk slower by 4s\n") {
		t.Errorf("after a pause the process has printed %q", b)
	}
	p.Kill()
	if err := slow(0); err == nil {
		t.Error("Inject succeeded for a process that has ended")
	}
	other, err := tree.Start(self("sleeper"))
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Inject(Faults{}); err == nil {
		t.Error("Inject succeeded for a process that does not support faults")
	}
}

func TestStartFails(t *testing.T) {
	tree := NewTree()
	defer tree.Kill()
	if _, err := tree.Start(Spec{Name: "n1", Path: "/nonexistent/diarchy"}); err == nil || !strings.Contains(err.Error(), "start n1") {
		t.Fatalf("said %v", err)
	}
}

// TestProcessesEndWithTheirParent kills the parent with SIGKILL. The sleeper does not read
// its standard input, so only the parent-death signal ends it. The watcher is started
// without that signal, so only the closed pipe ends it.
func TestProcessesEndWithTheirParent(t *testing.T) {
	for _, role := range []string{"sleeper", "watcher"} {
		t.Run(role, func(t *testing.T) {
			if _, err := os.Stat("/proc/self/stat"); err != nil {
				t.Skip("needs /proc and the parent-death signal of Linux")
			}
			spec := self("parent " + role)
			cmd := exec.Command(spec.Path)
			cmd.Env = spec.Env
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			line := make([]byte, 32)
			n, err := io.ReadAtLeast(out, line, 2)
			if err != nil {
				t.Fatal(err)
			}
			child, err := strconv.Atoi(strings.TrimSpace(string(line[:n])))
			if err != nil {
				t.Fatal(err)
			}
			if eventually.ProcessState(child) == "" {
				t.Fatal("the child does not run")
			}
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
			eventually.True(t, "the child is gone", func() bool { return eventually.ProcessState(child) == "" })
		})
	}
}

func TestPort(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	used := l.Addr().(*net.TCPAddr).Port
	taken := map[int]bool{}
	a, err := Port(used, taken)
	if err != nil || a == used {
		t.Fatalf("Port returned a port in use: %d, %v", a, err)
	}
	if a >= 32768 {
		t.Errorf("port %d may be taken by an outgoing connection", a)
	}
	b, err := Port(a, taken)
	if err != nil || a == b {
		t.Fatalf("Port returned the same port twice: %d, %v", b, err)
	}
	_ = l.Close()
	if c, err := Port(used, taken); err != nil || c != used {
		t.Fatalf("preferred port %d, got %d, %v", used, c, err)
	}
	u, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	if c, err := Port(u.LocalAddr().(*net.UDPAddr).Port, taken); err != nil || c == u.LocalAddr().(*net.UDPAddr).Port {
		t.Fatalf("Port returned a UDP port in use: %d, %v", c, err)
	}
}

func TestHome(t *testing.T) {
	temp, err := shorttemp.Mkdir("")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(temp)
	t.Setenv("TMPDIR", temp)
	h, err := OpenHome("")
	if err != nil {
		t.Fatal(err)
	}
	if left := leftovers(os.TempDir()); len(left) != 0 {
		t.Fatalf("the directory of a current run is reported as left over: %v", left)
	}
	if _, err := OpenHome(h.Dir); err == nil || !strings.Contains(err.Error(), "in use by another run") {
		t.Fatalf("two runs in one directory: %v", err)
	}
	_ = h.lock.Close() // release the lock, as the death of the process would
	if left := leftovers(os.TempDir()); len(left) != 1 || left[0] != h.Dir {
		t.Fatalf("left over: %v, expected %s", left, h.Dir)
	}
	kept, err := OpenHome(h.Dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := kept.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(h.Dir); err != nil {
		t.Fatalf("a directory given by the user is gone: %v", err)
	}
	fresh, err := OpenHome("")
	if err != nil {
		t.Fatal(err)
	}
	if err := fresh.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(fresh.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("a temporary directory was not removed: %v", err)
	}
}

func TestALeftoverIsListedOnce(t *testing.T) {
	missing, there := filepath.Join(t.TempDir(), "missing"), t.TempDir()
	dir, err := os.MkdirTemp(there, homePattern)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "lock"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if left := leftovers(missing, there, there); len(left) != 1 || left[0] != dir {
		t.Errorf("left over: %v, expected %s", left, dir)
	}
}
