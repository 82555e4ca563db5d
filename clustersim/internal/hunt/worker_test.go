package hunt

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/internal/base/system/race"
)

// running returns a simulator whose runs call f.
func running(t *testing.T, f func(*trace.Writer)) Simulator {
	if race.Enabled || runtime.GOOS == "windows" {
		t.Skip("workers have no race detector, and these need signals")
	}
	return Simulator{Run: func(_ plan.Plan, out io.Writer) { f(trace.NewWriter(out)) }}
}

func explode(*trace.Writer) { panic("planted") }

// spin never ends.
func spin(*trace.Writer) {
	for {
		runtime.Gosched()
	}
}

func TestAWorkerFindsItsCall(t *testing.T) {
	for _, name := range []string{"a (b)", "a (b)", "a/c+"} {
		t.Run(name, func(t *testing.T) {
			for _, check := range []string{"first in " + t.Name(), "second"} {
				Expect(t, running(t, func(w *trace.Writer) { w.Printf(trace.Failure, check, "") }), plan.Plan{}, check)
			}
		})
	}
}

func TestAWorkerThatPanicsOrDiesHasFailed(t *testing.T) {
	Expect(t, running(t, explode), plan.Plan{}, "no panic in hunt.explode")
	Expect(t, running(t, func(*trace.Writer) { os.Exit(3) }), plan.Plan{}, checkEnd)
	Expect(t, running(t, func(w *trace.Writer) { w.Printf(trace.Passed, "", "") }), plan.Plan{}, "")
}

func TestAWorkerThatStandsStillIsStopped(t *testing.T) {
	defer func(usual time.Duration) { silentCPUMax = usual }(silentCPUMax)
	silentCPUMax = time.Millisecond // the worker runs this line too
	call, _ := enter(t, running(t, spin))
	if o, err := newRunner(t, call, exactOff).run(plan.Plan{}); err != nil || o.check != checkProgress || !strings.Contains(o.printed, "hunt.watch") {
		t.Errorf("%q, %v", o.check, err)
	}
}

// Ctrl-C reaches the workers too, perhaps before their parent.
func TestAnInterruptedWorkerHasNotFailed(t *testing.T) {
	call, _ := enter(t, running(t, func(w *trace.Writer) {
		self, _ := os.FindProcess(os.Getpid())
		_ = self.Signal(syscall.SIGTERM)
		spin(w)
	}))
	if o, err := newRunner(t, call, exactOff).run(plan.Plan{}); !errors.Is(err, errInterrupted) {
		t.Errorf("%q, %v", o.check, err)
	}
}

// The system closes a worker's input however its parent ends.
func TestAWorkerEndsWithItsInput(t *testing.T) {
	call, _ := enter(t, running(t, spin))
	r := newRunner(t, call, exactOff)
	cmd := exec.CommandContext(t.Context(), r.path, "-test.run="+r.pattern)
	cmd.Env, cmd.Stdin = append(cmd.Environ(), workerVariable+"="+call), strings.NewReader("{}")
	out, err := cmd.CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 || len(out) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}
