package verify_test

//test:norace its tests start processes, which the race detector does not watch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/sdk"
	"github.com/diarchy/diarchy/plugins/verify"
)

const roleKey = "VERIFY_PLUGIN"

// roles has further machines that this test binary can serve as a plugin.
var roles = map[string]fsm.Machine{
	"kv": kv.New(), "refuses": refuses{}, "unsavable": unsavable{}, "tally": &tally{}, "tally-forgetful": &tally{forgetful: true},
	"unordered": unordered{isSQL: true}, "no-database": unordered{},
}

// refuses is a machine that rejects every command.
type refuses struct{ fsm.Base }

func (refuses) Apply(_ context.Context, _ fsm.Batch, results []fsm.Result) error {
	for i := range results {
		results[i].Err = "no such command"
	}
	return nil
}

// unsavable is a machine that cannot write its state.
type unsavable struct{ fsm.Base }

func (unsavable) Apply(context.Context, fsm.Batch, []fsm.Result) error { return nil }

func (unsavable) Snapshot(context.Context) (fsm.Snapshot, error) { return nil, fsm.ErrUnsavable }

func TestMain(m *testing.M) {
	served.IfAsked()
	if role, ok := os.LookupEnv(roleKey); ok {
		sdk.Serve(roles[role])
	}
	goleak.VerifyTestMain(m)
}

func withPlugin(t *testing.T, env []string, o verify.Options) verify.Options {
	t.Helper()
	spec, err := plugins.Self("p")
	if err != nil {
		t.Fatal(err)
	}
	spec.Env = append(env, "GORACE=atexit_sleep_ms=0")
	dir, err := shorttemp.Mkdir("pv")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	o.Plugin, o.RunDir = spec, dir
	return o
}

func run(t *testing.T, env []string, o verify.Options) *verify.Report {
	t.Helper()
	r, err := verify.Run(t.Context(), withPlugin(t, env, o))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// meant has, for each planted fault, the check that must fail, a command that must be in
// the shortened list of commands that reveals the fault, and the cause that must be reported.
var meant = map[string]struct{ check, command, cause string }{
	"clock":    {"deterministic", "stamp ", "the clock"},
	"maporder": {"deterministic", "keys", "chance"},
	"random":   {"deterministic", "draw ", "chance"},
	"forgets":  {"snapshot-beside-apply", "", "state that no snapshot has"},
	"leaks":    {"restore-replaces", "", "state that no snapshot has"},
	"panics":   {"random-bytes", "put ", ""},
	"grows":    {"memory", "", ""},
	"expires":  {"deterministic", "where ", "the clock"},
	"leftover": {"deterministic", "where ", "files of the host"},
	"outlives": {"restore-replaces", "", "state that no snapshot has"},

	"barrier-events":  {"deterministic", "open", "chance"},
	"barrier-notices": {"deterministic", "join ", "chance"},
	"barrier-forgets": {"waiting-calls", "wait", "state that no snapshot has"},
	"barrier-silent":  {"outputs", "join ", ""},
}

func TestEveryPlantedFaultIsFound_extended(t *testing.T) {
	for _, name := range planted.Names() {
		if name == planted.Sound || name == planted.Barrier || name == planted.Surroundings { // surroundings_test.go tests planted.Surroundings
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel() // the tests mostly wait for processes
			eventually.WithMoreTime(t, func(factor int) error { return findFault(t, name, time.Duration(factor)*time.Second/2) })
		})
	}
}

// findFault returns an error if the cause is not found. That search has a time limit, which a busy
// computer may miss if the list of commands has stayed long.
func findFault(t *testing.T, name string, shrink time.Duration) error {
	want := meant[name]
	o := verify.Options{Commands: 2000, Seed: 1, Shrink: shrink, Only: []string{want.check}}
	if name == "grows" {
		o.Commands = 20_000
	}
	r := run(t, served.Env(name), o)
	if name == "expires" && slices.ContainsFunc(r.Alike, func(s string) bool { return strings.HasPrefix(s, "the clock") }) {
		t.Skip("processes cannot have different clocks here; see TestClockCheckWithoutMovedClocks")
	}
	if r.Verdict != verify.Unfit || r.Checks[0].Result != verify.Failed {
		t.Fatalf("%s: %+v", r.Verdict, r.Checks)
	}
	c := r.Checks[0]
	t.Logf("%.300s\nshrunk: %.40q", c.Detail, c.Shrunk)
	if want.command != "" && !slices.ContainsFunc(c.Shrunk, func(c verify.Text) bool { return strings.HasPrefix(string(c), want.command) }) {
		t.Errorf("no %q in the shrunk list", want.command)
	}
	if want.check == "deterministic" && (c.Divergence == nil || reflect.DeepEqual(c.Divergence.One, c.Divergence.Other)) {
		t.Errorf("no two different answers: %+v", c.Divergence)
	}
	if name == "panics" && len(c.Causes) > 0 {
		t.Errorf("a panic has the causes %+v", c.Causes)
	}
	if want.cause != "" && !slices.ContainsFunc(c.Causes, func(c verify.Cause) bool { return c.Name == want.cause }) {
		return fmt.Errorf("the causes are %+v, expected %s", c.Causes, want.cause)
	}
	return nil
}

func TestUnsavableStateFailsACheck(t *testing.T) {
	r := run(t, []string{roleKey + "=unsavable"}, verify.Options{Commands: 20, Seed: 1, Shrink: time.Millisecond, Only: []string{"restore-replaces"}})
	if r.Verdict != verify.Unfit || !strings.Contains(r.Checks[0].Detail, fsm.ErrUnsavable.Error()) {
		t.Errorf("%s: %+v", r.Verdict, r.Checks)
	}
}

// source is the directory of a program with every kind of suspicious line.
const source = "testdata/suspects"

// Machines without a fault must pass. Suspicious lines in the source alone must not fail
// them, but must be reported as doubts.
func TestCorrectMachinesPass_extended(t *testing.T) { correctMachinesPass(t, 500) }
func TestCorrectMachinesPass_long(t *testing.T)     { correctMachinesPass(t, 3000) }

func correctMachinesPass(t *testing.T, commands int) {
	only := []string{"deterministic", "random-bytes", "snapshot-beside-apply", "restore-replaces", "memory"}
	for _, x := range []struct {
		name string
		env  []string
		only []string
		want verify.Verdict
	}{
		{"planted", served.Env(planted.Sound), only, verify.Passed},
		{"barrier", served.Env(planted.Barrier), []string{"outputs", "waiting-calls", "late-give-ups"}, verify.Passed},
		{"kv", []string{roleKey + "=kv"}, nil, verify.Fit},
	} {
		t.Run(x.name, func(t *testing.T) {
			r := run(t, x.env, verify.Options{Commands: commands, Seed: 1, Only: x.only, Source: source})
			for _, c := range r.Checks {
				t.Logf("%-25s %s %s", c.Name, c.Result, c.Detail)
			}
			if r.Verdict != x.want || r.Source != "the machine's own examples" || r.Accepted == 0 {
				t.Errorf("%+v", r)
			}
			if len(r.Doubts) == 0 || r.Doubts[0].Name != "floating point" || len(r.Doubts[0].Suspects) == 0 {
				t.Errorf("the doubts about its source are %+v", r.Doubts)
			}
		})
	}
}

func TestRejectedCommandsProveNothing(t *testing.T) {
	r := run(t, []string{roleKey + "=refuses"}, verify.Options{Commands: 100, Only: []string{"deterministic"}})
	if r.Verdict != verify.Unproven || r.Source != "random bytes" || r.Refused != 100 || len(r.Refusals) != 1 || r.Refusals[0].Count != 100 {
		t.Errorf("%+v", r)
	}
}

func TestCorpusRunsFirstAndUnchanged(t *testing.T) {
	corpus := [][]byte{[]byte("put a 1"), []byte("keys"), []byte("stamp a")}
	r := run(t, served.Env("clock"), verify.Options{Commands: 1, Corpus: corpus, Only: []string{"deterministic"}, Shrink: time.Minute})
	c := r.Checks[0]
	if r.Verdict != verify.Unfit || len(c.Shrunk) != 1 || string(c.Shrunk[0]) != "stamp a" || c.Divergence.Number != 1 {
		t.Errorf("%+v", r)
	}
}

// The check "clock" must find a fault even if all processes have the same clock. To do so, it
// changes the times of the commands.
func TestClockCheckWithoutMovedClocks(t *testing.T) {
	verify.KeepClocks(t)
	o := verify.Options{Commands: 2000, Seed: 1, Only: []string{"clock"}}
	if r := run(t, served.Env(planted.Sound), o); r.Verdict != verify.Passed {
		t.Errorf("without a fault: %+v", r)
	}
	// The check misses the fault if the first process is a second late, as on a busy computer.
	eventually.WithMoreTime(t, func(int) error {
		r := run(t, served.Env("expires"), o)
		if c := r.Checks[0]; r.Verdict != verify.Unfit || len(c.Causes) != 1 || c.Causes[0].Name != "the clock" {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

func TestCheckThatCannotWorkGivesNoVerdict(t *testing.T) {
	o := withPlugin(t, served.Env(planted.Sound), verify.Options{Commands: 10, Only: []string{"open"}})
	o.Progress = func(*verify.Report, string) { t.Setenv("TMPDIR", o.RunDir+"/missing") }
	if r, err := verify.Run(t.Context(), o); !errors.Is(err, fsmtest.ErrNoVerdict) {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestShortCorpusLeavesNoCheckOut(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the check of memory needs /proc")
	}
	r := run(t, served.Env(planted.Sound), verify.Options{Commands: 10_000, Corpus: [][]byte{[]byte("put a 1")}, Only: []string{"memory"}})
	if r.Checks[0].Result != verify.OK {
		t.Errorf("%+v", r.Checks)
	}
}

// Only the process that verify starts has the moved clock.
func TestClockOfAnotherProgramIsNotClaimed(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("no process has its own clock here")
	}
	for _, line := range []string{"exec '%s'", "'%s'; exit"} {
		o := withPlugin(t, served.Env(planted.Sound), verify.Options{Commands: 10, Only: []string{"open"}})
		wrapper := t.TempDir() + "/wrapper"
		if err := os.WriteFile(wrapper, fmt.Appendf(nil, "#!/bin/sh\n"+line+"\n", o.Plugin.Path), 0o700); err != nil {
			t.Fatal(err)
		}
		o.Plugin = plugins.Spec{Name: "p", Path: wrapper, Env: o.Plugin.Env, AllowUnpinned: true}
		r, err := verify.Run(t.Context(), o)
		if err != nil || strings.Contains(fmt.Sprint(r.Differed), "clock") || !strings.Contains(fmt.Sprint(r.Alike), "the clock") {
			t.Errorf("%s: %+v, %v", line, r, err)
		}
	}
}
