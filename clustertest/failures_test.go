package clustertest_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// planted returns an account whose command has a bug.
func planted(command func(*account) int) func() fsm.Machine {
	invariant := func(a *account, _ fsm.Step) error {
		if a.Charged < 0 {
			return errors.New("overdrawn")
		}
		return nil
	}
	return func() fsm.Machine {
		return typed.New(typed.Config[account]{Name: "account", Invariant: invariant},
			typed.OnCommand(charge, func(a *account, _ *typed.Context, _ int) (int, error) { return command(a), nil }))
	}
}

type forgetful struct{ fsm.Machine }

func (forgetful) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

type panicsInQueries struct{ fsm.Machine }

func (panicsInQueries) Query(context.Context, fsm.Query) ([]byte, error) { panic("a bug") }

func chargeOnce(t *testing.T, c *clustertest.Cluster) { _, _ = charge.Call(t.Context(), c.Group(), 1) }

// failures are tests that must fail, by the message that they must show.
var failures = map[string]struct {
	machine func() fsm.Machine
	test    func(*testing.T, *clustertest.Cluster)
}{
	"an invariant is broken: overdrawn": {planted(func(a *account) int { a.Charged--; return 0 }), chargeOnce},
	"the results of command 1 differ":   {planted(func(*account) int { return rand.Int() }), chargeOnce},
	"the states of n1 and n2 differ":    {planted(func(a *account) int { a.Charged = rand.Int(); return 0 }), chargeOnce},
	"has crashed in command 1":          {planted(func(*account) int { panic("a bug") }), chargeOnce},
	"Config.Machine is not set":         {nil, chargeOnce},
	"is not one of the nodes":           {newAccount, func(_ *testing.T, c *clustertest.Cluster) { c.Kill("n4") }},
	"group second: the states of": {planted(func(a *account) int { a.Charged = rand.Int(); return 0 }), func(t *testing.T, c *clustertest.Cluster) {
		_, _ = charge.Call(t.Context(), createFrom(t, c, "account", "second", 3), 1)
	}},
	"has had no leader": {newAccount, func(t *testing.T, c *clustertest.Cluster) {
		c.Kill(c.Nodes()...)
		chargeOnce(t, c)
	}},
	"has panicked in the query": {func() fsm.Machine { return panicsInQueries{newAccount()} }, func(t *testing.T, c *clustertest.Cluster) {
		_ = c.Group().CallQuery(t.Context(), "any", 0, new(int))
	}},
	"the workload has failed: EOF": {newAccount, func(_ *testing.T, c *clustertest.Cluster) {
		c.Chaos(time.Hour, func(context.Context, *rand.Rand) error { return io.EOF })
	}},
	"snapshots are incomplete": {func() fsm.Machine { return forgetful{newAccount()} }, func(_ *testing.T, c *clustertest.Cluster) {
		c.Chaos(time.Minute, func(ctx context.Context, _ *rand.Rand) error { return chargeWithin(ctx, c.Group(), time.Hour) })
	}},
}

// Each failure runs in a process of its own, because a failed subtest would fail this test.
func TestFailuresAreReported_extended(t *testing.T) {
	const variable = "CLUSTERTEST_FAILURE"
	if f, ok := failures[os.Getenv(variable)]; ok {
		clustertest.Run(t, clustertest.Config{Machine: f.machine, Engine: "vsr", Seed: 1}, f.test)
		return
	}
	for message := range failures {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout="+eventually.Patience.String())
		cmd.Env = append(os.Environ(), variable+"="+message)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), message) { // a panic exits with 2
			t.Errorf("expected a failure with %q, got %v:\n%.4000s", message, err, out)
		}
	}
}
