//go:build unix

package compare_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

var (
	faults   = flag.String("faults", "kill-leader", "the faults to inject, or all")
	engines  = flag.String("engines", "raft,vsr", "the engines to test")
	recovery = flag.Bool("recovery", false, "also measure how replicas catch up")
	inside   = flag.Bool("in-process", false, "run all nodes in this process")
	times    = flag.Int("times", 1, "the number of rounds")
)

// TestFaults_alone injects faults into node processes. Writes must resume after each fault, and
// the history must be correct. It needs a quiet computer: a comparison offers 1,000 operations a
// second whatever the nodes can do, and has only seconds to drain them and to check their history.
func TestFaults_alone(t *testing.T) {
	diarchy := filepath.Join(t.TempDir(), "diarchy")
	if err := program.Diarchy(diarchy); err != nil {
		t.Fatal(err)
	}
	c := compare.Config{Faults: strings.Split(*faults, ","), Recovery: *recovery, Work: compare.Work{Repeats: *times, Machine: "plugin:kv"}}
	if *faults == "all" {
		c.Faults = slices.DeleteFunc(compare.FaultNames(), func(name string) bool { return name == "power-cut" })
	}
	text, err := os.ReadFile(diarchy)
	if err != nil {
		t.Fatal(err)
	}
	plugin := fmt.Sprintf("plugin \"kv\" {\n  path = %q\n  sha256 = \"%x\"\n  args = [\"plugin-serve\", \"kv\"]\n}\n", diarchy, sha256.Sum256(text))
	names := strings.Split(*engines, ",")
	if race.Enabled && !*inside {
		names = names[len(names)-1:] // the race detector watches only this process, which does the same for every engine
	}
	for _, e := range names {
		x := compare.Agents{Name: e, Program: diarchy, Driver: e, Plugins: plugin}.Contestant()
		if *inside {
			x = compare.InProcess{Name: e, Driver: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}[e]}.Contestant()
		}
		c.Contestants = append(c.Contestants, x)
	}
	if c.Dir, err = shorttemp.Mkdir("dcf"); err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(c.Dir)
	r, err := compare.Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range r.Problems {
		t.Log(p) // for example that the computer was busy
	}
	if want := len(c.Faults) * len(c.Contestants); len(r.Faults) != want {
		t.Errorf("%d faults were injected, expected %d", len(r.Faults), want)
	}
	for _, x := range r.Recoveries {
		t.Logf("%-8s %-5s %.3f s for %d entries %s", x.Way, x.Engine, x.TookS, x.Entries, x.Problem)
		if x.Problem != "" {
			t.Errorf("%s on %s: %s", x.Way, x.Engine, x.Problem)
		}
	}
	for _, f := range r.Faults {
		for _, x := range f.Rounds {
			t.Logf("%-15s %-5s next write %6.3f s, silence %6.3f s, dip %3.0f %% for %4.1f s, %d retries, errors %v, %v",
				f.Name, f.Engine, x.FirstWriteS, x.SilenceS, 100*x.Dip, x.DipS, x.Retries, x.Errors, x.Marks)
			if x.Verdict.Broken() {
				t.Errorf(mark.Unsafe+"%s on %s: %s", f.Name, f.Engine, x.Verdict.Why)
			}
			if !x.Verdict.Good() || x.Verdict.Checked == 0 || x.Problem != "" || x.FirstWriteS < 0 || len(x.Marks) < 2 {
				t.Errorf("%s on %s: %+v %s", f.Name, f.Engine, x.Verdict, x.Problem)
			}
		}
	}
}

// TestProcessesFarApart_extended: the conditions apply to node processes, and still do after faults.
func TestProcessesFarApart_extended(t *testing.T) {
	if race.Enabled {
		t.Skip("the race detector does not watch the nodes, and TestRunFarApart runs the rest")
	}
	diarchy := filepath.Join(t.TempDir(), "diarchy")
	if err := program.Diarchy(diarchy); err != nil {
		t.Fatal(err)
	}
	farApart(t, compare.Agents{Name: "raft", Program: diarchy, Driver: "raft"}.Contestant())
}
