//go:build unix

package bench

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// instant is a target that does nothing.
type instant struct{}

func (instant) Apply([]byte) error { return nil }

// BenchmarkOwnProcess is for TestReferenceInOwnProcess. Its targets fail if they start in the wrong process.
func BenchmarkOwnProcess(b *testing.B) {
	if os.Getenv("DIARCHY_TEST_RUNS_BENCHMARK") == "" {
		b.Skip("only a test runs this")
	}
	in := func(title string) Named {
		return Named{Name: "in " + title, Start: func(b *testing.B) Target {
			if got := os.Getenv(referenceEnv); got != title {
				b.Fatalf("the target for %q was started for %q", title, got)
			}
			return instant{}
		}}
	}
	for _, title := range []string{"one", "two", "broken"} {
		reference := in(title)
		if title == "broken" {
			reference.Start = func(b *testing.B) Target { b.Fatal("the reference cannot start"); return nil }
		}
		Table{Title: title, Reference: reference, Rows: []Named{in("")}, Clients: []int{1}, OwnProcess: true}.Run(b)
	}
}

func TestReferenceInOwnProcess(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkOwnProcess$", "-test.benchtime=1x")
	cmd.Env = append(os.Environ(), "DIARCHY_TEST_RUNS_BENCHMARK=1", "BENCH_ROUNDS=1", "BENCH_ROUND=1ns")
	out, err := cmd.CombinedOutput()
	if rates := regexp.MustCompile(`\| in (one|two) \| [1-9][\d,]* op/s`).FindAll(out, -1); len(rates) != 2 {
		t.Errorf("expected the rates of two references:\n%s", out)
	}
	if err == nil || strings.Count(string(out), "the reference cannot start") != 1 {
		t.Errorf("expected the failure of the third: %v\n%s", err, out)
	}
}
