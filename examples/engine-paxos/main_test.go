package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// run runs the example as the tutorial does.
func run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command("go", append([]string{"run", program.Flags, "."}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

// The check kills the leader and a plugin, restarts the nodes, and switches the group to another engine and back.
func TestDevCheck_long(t *testing.T) {
	if out := run(t, "dev", "--check", "--engine", "paxos"); !strings.Contains(out, "switch") {
		t.Errorf("the group was not switched:\n%s", out)
	}
}

func TestCompare_long(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "report")
	run(t, "compare", "--engines", "raft,vsr,paxos", "--fault", "kill-leader,power-cut", "--out", dir, "--clients", "4", "--duration", "500ms", "--repeat", "1")
	r, err := compare.Read(dir)
	must(t, err)
	if len(r.Loads) != 3 {
		t.Errorf("%d loads, problems %q", len(r.Loads), r.Problems)
	}
	for _, l := range r.Loads {
		if x := l.Rounds[0]; x.Done == 0 || !x.Verdict.Good() {
			t.Errorf("%s: %+v", l.Engine, x)
		}
	}
	report, err := os.ReadFile(filepath.Join(dir, "report.json"))
	must(t, err)
	for _, message := range []string{"Probe", "Promise", "Accepted"} {
		if !strings.Contains(string(report), `"`+message) {
			t.Errorf("no diagram has the message %s", message)
		}
	}
}
