//go:build linux

package plugins_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// logged returns a factory of a plugin, and the log of its host.
func logged(t *testing.T, o plugins.Options) (fsm.Factory, *logs) {
	t.Helper()
	log := &logs{}
	o.Logger = slog.New(slog.NewJSONHandler(log, nil))
	f, err := newHost(t, o).FactoryFor(o.Specs[0].Name, "orders")
	if err != nil {
		t.Fatal(err)
	}
	return f, log
}

func withDeadline(t *testing.T, deadline time.Duration) plugins.Options {
	s := role(t, "probe")
	s.BatchDeadline = deadline
	return plugins.Options{Specs: []plugins.Spec{s}}
}

func TestHungMachineIsKilledWithItsStacks(t *testing.T) {
	eventually.WithMoreTime(t, func(factor int) error {
		deadline := time.Duration(factor) * time.Second
		f, log := logged(t, withDeadline(t, deadline))
		m := open(t, f)
		_, err := apply(m, "hang")
		if !errors.Is(err, fsm.ErrLost) || !errors.Is(err, fsm.ErrHung) || !strings.Contains(err.Error(), "no answer to a batch within its deadline of "+deadline.String()) {
			t.Errorf("got %v", err)
		}
		m.Close()
		if !log.has(`"level":"ERROR"`, `"plugin":"probe"`, `"group":"orders"`, "SIGQUIT", "(*probe).Apply(") {
			return fmt.Errorf("no stack in the log:\n%s", log)
		}
		if _, err := apply(open(t, f), "x"); err != nil {
			return fmt.Errorf("the next machine: %w", err)
		}
		return nil
	})
}

func TestCaptureHasTheDeadlineOfALoad(t *testing.T) {
	o := withDeadline(t, time.Second)
	o.Specs[0].LoadDeadline = 3 * time.Second
	f, _ := logged(t, o)
	m := open(t, f)
	if _, err := apply(m, "capture 1h"); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Snapshot(t.Context()); !errors.Is(err, fsm.ErrHung) || !strings.Contains(err.Error(), "no answer to snapshot within its deadline of 3s") {
		t.Errorf("got %v", err)
	}
}

func TestStoppedProcessIsKilled(t *testing.T) {
	f, _ := logged(t, withDeadline(t, time.Second))
	m := open(t, f)
	pid, _ := strconv.Atoi(query(t, m, "pid"))
	if err := offspring.Signal(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "it is stopped", func() bool {
		stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
		return strings.Contains(string(stat), ") T ")
	})
	if _, err := apply(m, "x"); !errors.Is(err, fsm.ErrHung) || !strings.Contains(err.Error(), "is stopped") {
		t.Errorf("got %v", err)
	}
	if eventually.ProcessState(pid) != "" {
		t.Error("it is still there")
	}
}

// The deadline starts again with each batch, and does not run while the machine is
// idle.
func TestSlowMachineIsLogged(t *testing.T) {
	eventually.WithMoreTime(t, func(factor int) error {
		deadline := time.Duration(factor) * 3 * time.Second
		f, log := logged(t, withDeadline(t, deadline))
		m := open(t, f)
		for range 3 {
			if _, err := apply(m, fmt.Sprint("pause ", deadline/2)); err != nil {
				return err
			}
		}
		if !log.has(`"level":"WARN"`, `"msg":"plugin is slow"`, fmt.Sprintf(`"deadline":%d`, deadline)) {
			return fmt.Errorf("no warning in the log:\n%s", log)
		}
		return nil
	})
}

func TestPanicIsOneLogRecord(t *testing.T) {
	f, log := logged(t, plugins.Options{Specs: []plugins.Spec{role(t, "probe")}})
	m := open(t, f)
	_, err := apply(m, "panic at the disco")
	if err == nil || !strings.Contains(err.Error(), "panic: at the disco, in ") || !strings.Contains(err.Error(), ".(*probe).Apply at ") || !strings.Contains(err.Error(), "main_test.go:") {
		t.Errorf("got %v", err)
	}
	m.Close()
	if !log.has(`"level":"ERROR"`, `"msg":"panic: at the disco"`, `"plugin":"probe"`, `"group":"orders"`, `goroutine `, `(*probe).Apply(`, `created by `) {
		t.Errorf("no record contains the whole stack:\n%s", log)
	}
}

// raceDetector reports whether this binary, which is also the plugins' program, was built
// with the race detector.
func raceDetector() bool {
	info, _ := debug.ReadBuildInfo()
	return info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

func TestMemoryLimit_extended(t *testing.T) {
	s := role(t, "probe")
	s.Limits.MemoryBytes = 192 << 20
	by := plugins.Options{Specs: []plugins.Spec{s}}
	for name, o := range map[string]plugins.Options{"control group": by, "data": plugins.WithoutControlGroups(by)} {
		t.Run(name, func(t *testing.T) {
			if name == "data" && raceDetector() {
				t.Skip("the race detector's own data is larger than any limit")
			}
			f, log := logged(t, o)
			m := open(t, f)
			if name == "control group" && log.has("no control group") {
				t.Skipf("this host has no control groups:\n%s", log)
			}
			if _, err := apply(m, "hoard 16777216"); err != nil {
				t.Fatalf("16 MiB: %v", err)
			}
			_, err := apply(m, "hoard 268435456")
			if name == "data" && err == nil {
				_, err = apply(m, "hoard 268435456") // one allocation may exceed the limit; see Limits.MemoryBytes
			}
			if !errors.Is(err, fsm.ErrLost) || !strings.Contains(err.Error(), "limits.memory") {
				t.Errorf("256 MiB: %v", err)
			}
			m.Close()
			if log.has("control group could not be removed") {
				t.Errorf("the control group was not removed:\n%s", log)
			}
		})
	}
}

func TestPluginRunsAsAnotherUser(t *testing.T) {
	s := role(t, "probe")
	s.User, s.Limits.OpenFiles = "nobody", 64
	if os.Geteuid() != 0 {
		if _, err := plugins.Verify(s); err == nil || !strings.Contains(err.Error(), "runs as root") {
			t.Errorf("a user, but the node does not run as root: %v", err)
		}
		t.Skip("only root can run plugins as another user")
	}
	run := runDir(t) // mode 0700
	o := plugins.Options{RunDir: filepath.Join(run, "run"), Specs: []plugins.Spec{s}}
	if _, err := plugins.New(o); err == nil || !strings.Contains(err.Error(), "chmod o+x "+run) {
		t.Errorf("the user cannot enter the run directory: %v", err)
	}
	if err := os.Chmod(run, 0o711); err != nil {
		t.Fatal(err)
	}
	f, _ := logged(t, o)
	home := filepath.Join(run, "home") // as if the plugin had run as the node's user before
	if err := errors.Join(os.Mkdir(home, 0o700), os.WriteFile(filepath.Join(home, "note"), []byte("root's"), 0o600)); err != nil {
		t.Fatal(err)
	}
	var m fsm.Machine
	for _, was := range []string{"", "its own"} {
		var err error
		if m, err = f(t.Context()); err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		if _, err := m.Open(fsm.WithDir(t.Context(), home)); err != nil {
			t.Fatal(err)
		}
		if is := query(t, m, "note"); is != was {
			t.Errorf("its data is %q, not %q", is, was)
		}
		query(t, m, "note its own")
	}
	if is := query(t, m, "limits"); is != "user 65534, 64 files" {
		t.Errorf("it has %s", is)
	}
	if r, err := apply(m, "x"); err != nil || len(r.Value) == 0 {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestInvalidLimitsAreRejected(t *testing.T) {
	for want, set := range map[string]func(*plugins.Spec){
		"memory limit of 1000 bytes": func(s *plugins.Spec) { s.Limits.MemoryBytes = 1000 },
		"limit of 3 open files":      func(s *plugins.Spec) { s.Limits.OpenFiles = 3 },
		"limit of 1048576 bytes":     func(s *plugins.Spec) { s.Limits.AnswerBytes = 1 << 20 },
		`"no-such-user"`:             func(s *plugins.Spec) { s.User = "no-such-user" },
	} {
		s := role(t, "probe")
		set(&s)
		if _, err := plugins.Verify(s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	s := role(t, "raw")
	s.Limits.AnswerBytes = 2 * fsmpb.ReplyBytesMax
	_, f := factoryOf(t, s)
	if _, err := apply(open(t, f), fmt.Sprintf("answer %d", fsmpb.ReplyBytesMax)); err != nil {
		t.Errorf("an answer within a higher limit: %v", err)
	}
}
