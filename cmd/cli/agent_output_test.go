//go:build unix

package cli

import (
	"io"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// startInto starts the binary with both outputs in a pipe.
func startInto(t *testing.T, pipe *os.File, args ...string) *started {
	s := &started{cmd: exec.Command(binary, args...), done: make(chan struct{})}
	s.cmd.Stdout, s.cmd.Stderr = pipe, pipe
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.cmd.Wait(); close(s.done) }()
	t.Cleanup(func() { _ = s.cmd.Process.Kill() })
	return s
}

func openPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	return r, w
}

func TestAgentStopsWhileItsReaderHangs_extended(t *testing.T) {
	t.Parallel()
	_, w := openPipe(t)
	pipe, err := w.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = pipe.Control(func(fd uintptr) { // it does not block yet
		for err == nil {
			_, err = syscall.Write(int(fd), make([]byte, 4096))
		}
	})
	flags, addr := soloFlags(t, t.TempDir())
	p := startInto(t, w, flags...)
	ready(t, addr)
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != exitDone {
		t.Errorf("exit code %d", code)
	}
}

func TestAgentFailsWhileItsReaderHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // a deadlock fails the test
		r, w := io.Pipe()
		defer r.Close()
		began := time.Now()
		if code := run([]string{"agent", "--no-such-flag"}, stdio{out: w, err: w}); code != exitUsage {
			t.Errorf("exit code %d", code)
		}
		if time.Now().Equal(began) {
			t.Error("a slow reader had no chance")
		}
	})
}

func TestAgentOutlivesItsReader(t *testing.T) {
	t.Parallel()
	r, w := openPipe(t)
	_ = r.Close()
	flags, addr := soloFlags(t, t.TempDir())
	p := startInto(t, w, flags...)
	ready(t, addr)
	eventually.True(t, "the lines count as dropped", func() bool {
		_, metrics := get(t, "http://"+addr+"/metrics")
		return regexp.MustCompile(`\ndiarchy_log_lines_dropped_total [1-9]`).MatchString(metrics)
	})
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != exitDone {
		t.Errorf("exit code %d", code)
	}
}

func TestChildOfAnAgentDiesOfSIGPIPE(t *testing.T) {
	surviveBrokenPipes()
	if err := exec.Command("sh", "-c", "kill -PIPE $$").Run(); err == nil {
		t.Error("the child ignores SIGPIPE")
	}
}
