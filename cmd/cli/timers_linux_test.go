package cli

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
)

// A node sets a larger timer slack than the default, and all its threads must have it, also
// those of the Go runtime.
func TestAgentRelaxesTimers(t *testing.T) {
	t.Parallel()
	if _, err := os.ReadFile("/proc/1/timerslack_ns"); err != nil {
		t.Skip("the timer slack of other processes cannot be read: ", err)
	}
	flags, client := soloFlags(t, tempHere(t))
	p := start(t, nil, flags...)
	ready(t, client)
	pid := strconv.Itoa(p.cmd.Process.Pid)
	threads, err := os.ReadDir(filepath.Join("/proc", pid, "task"))
	if err != nil || len(threads) < 2 {
		t.Fatalf("%d threads, %v", len(threads), err)
	}
	for _, thread := range threads {
		slack := readAll(t, filepath.Join("/proc", thread.Name(), "timerslack_ns"))
		if strings.TrimSpace(slack) != strconv.Itoa(int(dev.TimerSlack)) {
			t.Errorf("thread %s of process %s: %s ns", thread.Name(), pid, slack)
		}
	}
	if environ := readAll(t, filepath.Join("/proc", pid, "environ")); !strings.Contains(environ, relaxedVariable+"="+pid) {
		t.Error("the node has not restarted itself")
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != 0 {
		t.Errorf("SIGTERM: exit code %d", code)
	}
}
