//go:build unix

package plugins_test

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
)

func TestManyHostsStartAtOnce(t *testing.T) {
	// All hosts use one run directory, and each copies its program while others fork. A copy
	// cannot be executed while a forked process still has it open for writing.
	run := runDir(t)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			h, err := plugins.New(plugins.Options{RunDir: run, Specs: []plugins.Spec{role(t, "probe")}})
			if err != nil {
				t.Error(err)
				return
			}
			defer h.Close()
			f, err := h.Factory("probe")
			if err != nil {
				t.Error(err)
				return
			}
			m, err := f(context.Background())
			if err != nil {
				t.Error(err)
				return
			}
			if err := m.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if left, _ := os.ReadDir(run); len(left) > 0 {
		t.Errorf("left in the run directory: %v", left)
	}
}

func TestStartRetriesWhileTheCopyIsBusy(t *testing.T) {
	run, probe := runDir(t), role(t, "probe")
	binary, err := os.ReadFile(probe.Path)
	if err != nil {
		t.Fatal(err)
	}
	probe.Path = program(t, string(binary), 0o755) // a copy of this test program, because the host only links the file of the running program, and copies all others
	h := newHost(t, plugins.Options{RunDir: run, Specs: []plugins.Spec{probe}})
	f, err := h.Factory("probe")
	if err != nil {
		t.Fatal(err)
	}
	copies, _ := filepath.Glob(filepath.Join(run, "p0", "*", "*"))
	if len(copies) != 1 {
		t.Fatalf("copies: %v", copies)
	}
	if err := os.Chmod(copies[0], 0o700); err != nil {
		t.Fatal(err)
	}
	held, err := os.OpenFile(copies[0], os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	time.AfterFunc(200*time.Millisecond, func() { held.Close() })
	open(t, f)
}

func TestLostReportsTheEndOfAnIdlePlugin(t *testing.T) {
	h, f := factoryOf(t, role(t, "probe"))
	_, o := opened(t, f)
	select {
	case <-o.Lost:
		t.Fatal("Lost is closed, but the process is running")
	default:
	}
	if err := offspring.Signal(h.Status()[0].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	select {
	case <-o.Lost:
	case <-time.After(eventually.Patience):
		t.Error("Lost was not closed")
	}
}
