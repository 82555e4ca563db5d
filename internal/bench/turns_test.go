//go:build unix

package bench

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// fixed is a target that answers every command with the same result.
type fixed struct{ err error }

func (f fixed) Apply([]byte) error { return f.err }

// BenchmarkApart is for TestReferenceApart. Each of its targets fails if it runs in the wrong process.
func BenchmarkApart(b *testing.B) {
	works, fails := fixed{}, fixed{errors.New("the target has failed")}
	reference, row := fails, works
	if os.Getenv(referenceEnv) != "" {
		reference, row = works, fails
	}
	for name, reference := range map[string]Target{"works": reference, "fails": fails} {
		b.Run(name, func(b *testing.B) {
			if os.Getenv("BENCH_TEST") == "" {
				b.Skip("only a test runs this")
			}
			Table{Reference: Named{Name: "first", Target: reference}, Rows: []Named{{Name: "second", Target: row}}, Clients: []int{2}, Apart: true}.Run(b)
		})
	}
}

func TestReferenceApart(t *testing.T) {
	run := func(name string) (string, error) {
		cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkApart$/"+name, "-test.benchtime=1x")
		cmd.Env = append(os.Environ(), "BENCH_TEST=1", "BENCH_ROUNDS=2", "BENCH_ROUND=1ms")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := run("works"); err != nil || strings.Count(out, "| first |") != 1 || strings.Count(out, "| second |") != 1 {
		t.Errorf("expected one table: %v\n%s", err, out)
	}
	if out, err := run("fails"); err == nil || !strings.Contains(out, "the target has failed") {
		t.Errorf("expected the failure of the other process: %v\n%s", err, out)
	}
}
