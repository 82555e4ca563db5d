package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/enginekit/explorer"
)

// A bug replaces a text in a file.
type bug struct{ file, old, new string }

// search returns what the explorer finds in the example with a bug, in so many runs.
func search(t *testing.T, b bug, runs int) *explorer.Failure {
	t.Helper()
	text := read(t, b.file)
	if strings.Count(text, b.old) != 1 {
		t.Fatalf("%s does not have this text exactly once:\n%s", b.file, b.old)
	}
	program := filepath.Join(t.TempDir(), "search")
	goWith(t, map[string]string{b.file: strings.Replace(text, b.old, b.new, 1)}, "build", "-o", program, "./testdata/search")
	run := exec.Command(program, "-runs", strconv.Itoa(runs))
	out, err := run.Output()
	must(t, err)
	var f *explorer.Failure
	must(t, json.Unmarshal(out, &f))
	if f == nil {
		t.Fatal("the bug is not found")
	}
	t.Logf("seed %d, %d events, %v of CPU time\n%s", f.Seed, len(f.Story), run.ProcessState.UserTime().Round(10*time.Millisecond), f)
	if len(f.Story) > 45 {
		t.Errorf("the story has %d events", len(f.Story))
	}
	return f
}

// goWith runs the go command as if the files had the given content.
func goWith(t *testing.T, files map[string]string, args ...string) {
	t.Helper()
	dir, replace := t.TempDir(), map[string]string{}
	for name, content := range files {
		path, err := filepath.Abs(name)
		must(t, err)
		replace[path] = filepath.Join(dir, filepath.Base(name))
		must(t, os.WriteFile(replace[path], []byte(content), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600))
	if out, err := exec.Command("go", slices.Insert(args, 1, "-overlay", filepath.Join(dir, "overlay.json"))...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	must(t, err)
	return string(b)
}

// Each bug must be found within its runs. The tutorial has three more.
func TestPlantedBugs_long(t *testing.T) {
	const kit = "../../framework/enginekit/"
	for _, c := range []struct {
		name string
		runs int
		bug
	}{
		{"the kit never syncs", 300, bug{kit + "explorer/world.go", "r.disk.Records, r.writing = append(r.disk.Records, *r.writing), nil", "r.writing = nil"}},
		{"the kit acknowledges, then syncs", 300, bug{kit + "internal/node/writes.go", "if last == nil {", "if true {"}},
		{"the kit trims records that it needs", 300, bug{kit + "internal/node/writes.go", "len(n.records) > 1 && n.records[0].highest <= s.Index", "len(n.records) > 1"}},
		{"an acceptor breaks its promise", 300, bug{"paxos/paxos.go", "if ballot < r.ballot {", "if false {"}},
		{"a candidate ignores the trim point", 300, bug{"paxos/election.go", "if m.Trimmed >= m.First {\n", "if m.Trimmed >= m.First {\nm.Last = 0\n} else if false {\n"}},
		{"installing drops later votes", 300, bug{"paxos/paxos.go", "r.match = max(r.match, s.Index)", "r.match = r.env.Committed()\nr.env.Truncate(r.match)"}},
		{"a read asks nobody", 300, bug{"paxos/replication.go", "r.reached(l.round)", "l.round[r.env.Self()]"}},
		{"a read does not wait for phase 1", 300, bug{"paxos/replication.go", "r.env.Committed() >= l.recovered", "true"}},
		{"a follower commits votes of an older ballot", 300, bug{"paxos/replication.go", "min(m.Chosen, r.match)", "min(m.Chosen, r.env.Last())"}},
		{"a lost Accept is not repeated", 300, bug{"paxos/replication.go", "if w.hasGap {", "if false {"}},
		{"a promise for an earlier ballot counts", 300, bug{"paxos/election.go", "r.role != protocol.Candidate || m.Ballot != r.ballot", "r.role != protocol.Candidate"}},
		{"a reply for an earlier ballot counts", 10_000, bug{"paxos/replication.go", "l == nil || m.Ballot != r.ballot", "l == nil"}},
		{"half is a majority", 300, bug{"paxos/paxos.go", "len(r.env.Members())/2 + 1", "(len(r.env.Members()) + 1) / 2"}},
		{"a commit waits for all replicas", 300, bug{"paxos/paxos.go", "all[len(all)-r.majority()]", "all[0]"}},
		{"only one replica campaigns", 300, bug{"paxos/paxos.go", "case r.silence >= r.timeout:", "case r.silence >= r.timeout && r.env.Self() == 1:"}},
		{"a successor asks for support", 300, bug{"paxos/election.go", "r.beginElection()\n\tr.becomeCandidate()", "r.probe()"}},
	} {
		t.Run(c.name, func(t *testing.T) { search(t, c.bug, c.runs) })
	}
}
