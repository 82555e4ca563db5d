//go:build unix

package cli

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// onVSR returns the configuration of a group on VSR. The group's journal files are
// small, because the tests read them completely.
func onVSR(durability string) string {
	return fmt.Sprintf("group \"orders\" {\n  engine = \"vsr\"\n  machine = \"builtin:kv\"\n  replicas = 3\n  durability = %q\n  options = { segment_bytes = \"1048576\" }\n}\n", durability)
}

// restart kills all given nodes, and then starts them again.
func restart(t *testing.T, nodes ...*dev.Node) {
	t.Helper()
	for _, n := range nodes {
		n.Process().Kill()
	}
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
}

// journalOfNode returns the directory of the journal of a node's only VSR group.
func journalOfNode(t *testing.T, n *dev.Node) string {
	t.Helper()
	found, err := findJournals(n.DataDir)
	found = slices.DeleteFunc(found, func(j foundJournal) bool { return j.Engine != "vsr" })
	if err != nil || len(found) != 1 {
		t.Fatalf("journals of %s: %v, %v", n.Name, found, err)
	}
	return found[0].Dir
}

// 'journal inspect' must find the journal of a running node, whether the given path is the
// node's data directory, a directory below that, or a file of the journal. The command must
// report damage, and never change the files.
func TestJournalInspect_extended(t *testing.T) {
	t.Parallel()
	cl := agentsOf(t, onVSR("disk"))
	n := cl.Nodes[0]
	for i := range 20 {
		must(t, "kv", "put", fmt.Sprintf("key-%d", i), "some value", "--addr", n.ClientAddr())
	}
	dir := journalOfNode(t, n)
	whole := must(t, "journal", "inspect", n.DataDir)
	for _, path := range []string{dir, filepath.Dir(dir), filepath.Dir(filepath.Dir(dir)), someFile(t, dir)} {
		if out := must(t, "journal", "inspect", path); !strings.Contains(out, strings.SplitN(whole, "\n", 2)[0]) {
			t.Errorf("%s: the journal is not the one found for %s:\n%s", path, n.DataDir, out)
		}
	}
	var out struct {
		Group, Engine, Directory string
		Lines                    []string
	}
	if err := json.Unmarshal([]byte(must(t, "journal", "inspect", n.DataDir, "-g", "orders", "-o", "json")), &out); err != nil || out.Group != "orders" || len(out.Lines) < 10 {
		t.Errorf("as JSON: %v, %+v", err, out)
	}
	n.Process().Kill()
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	flipValue(t, copied)
	before := filesOf(t, copied)
	damaged := must(t, "journal", "inspect", copied)
	if !regexp.MustCompile(`(?i)damaged|corrupt`).MatchString(damaged) {
		t.Errorf("a flipped bit is not reported:\n%s", damaged)
	}
	if after := filesOf(t, copied); after != before {
		t.Error("'journal inspect' has changed the files")
	}
}

// someFile returns a file of the journal's log.
func someFile(t *testing.T, dir string) string {
	t.Helper()
	files, _ := filepath.Glob(dir + "/log/*")
	if len(files) == 0 {
		t.Fatalf("no log in %s", dir)
	}
	return files[0]
}

// flipValue flips one bit of a value in the log.
func flipValue(t *testing.T, dir string) {
	t.Helper()
	files, _ := filepath.Glob(dir + "/log/*")
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if at := strings.Index(string(b), "some value"); at >= 0 {
			b[at] ^= 1
			if err := os.WriteFile(f, b, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatal("no value is in the log")
}

// filesOf returns the paths and checksums of all files in a directory, as one string.
func filesOf(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var sum string
			sum, err = filehash.SHA256(path)
			fmt.Fprintln(&out, path, sum)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// Two of three replicas of a group in memory mode restart at the same time, so the group
// cannot continue. The test saves the state of the third replica and restores it into a new
// group.
func TestMemoryModeWithTooManyLost_extended(t *testing.T) {
	t.Parallel()
	cl := agentsOf(t, onVSR("memory"))
	survivor := cl.Nodes[0]
	at := []string{"--addr", survivor.ClientAddr()}
	run := func(args ...string) string { t.Helper(); return must(t, append(args, at...)...) }
	run("kv", "put", "a", "kept")
	if out := run("group", "status", "orders"); !strings.Contains(out, ", in memory\n") {
		t.Errorf("the status does not show the memory mode:\n%s", out)
	}
	settled(t, cl)

	// Nothing is lost if the replicas restart one after the other.
	for _, n := range cl.Nodes[1:] {
		restart(t, n)
		settled(t, cl)
	}
	restart(t, cl.Nodes[1:]...)
	var status string
	eventually.True(t, "the status reports that the replicas cannot recover", func() bool {
		status, _ = diarchy(t, append([]string{"group", "status", "orders"}, at...)...)
		return strings.Contains(status, "no leader") && strings.Count(status, "not reachable") == 0 && strings.Contains(status, "problem: replica n")
	})
	t.Logf("%s", status)
	if out, code := diarchy(t, append([]string{"kv", "put", "a", "lost", "--timeout", "3s"}, at...)...); code != 1 {
		t.Errorf("a write without a quorum: exit code %d\n%s", code, out)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	eventually.True(t, "a backup that needs a quorum names --stale", func() bool { // unless the node's answer comes too late
		out, code := diarchy(t, append([]string{"group", "snapshot", "save", "orders", backup, "--timeout", "3s"}, at...)...)
		if code != 1 {
			t.Fatalf("a backup that needs a quorum: exit code %d\n%s", code, out)
		}
		return strings.Contains(out, "--stale")
	})
	run("group", "snapshot", "save", "orders", backup, "--stale")
	run("group", "destroy", "orders", "--confirm", "orders")
	run("group", "create", "orders", "--engine", "vsr", "--durability", "memory")
	eventually.True(t, "all replicas of the new group run", func() bool {
		status, _ = diarchy(t, append([]string{"group", "status", "orders"}, at...)...)
		return strings.Count(status, "running") == 3 && !strings.Contains(status, "problem")
	})
	run("group", "snapshot", "restore", "orders", backup, "--confirm", "orders")
	if got := run("kv", "get", "a"); got != "kept\n" {
		t.Errorf("%q", got)
	}
	settled(t, cl)
}

// A backup from one engine can be restored on the other, in both directions.
func TestBackupsCrossEngines(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	flags, addr := soloFlags(t, dir+"/n1")
	groups := ""
	for _, e := range engineNames() {
		groups += fmt.Sprintf("group %q {\n  engine = %q\n  machine = \"builtin:kv\"\n  replicas = 1\n}\n", "on-"+e, e)
	}
	p := start(t, nil, append(flags, "-c", write(t, dir+"/groups.hcl", groups))...)
	ready(t, addr)
	run := func(args ...string) string { t.Helper(); return must(t, append(args, "--addr", addr)...) }
	for i, way := range [][2]string{{"on-raft", "on-vsr"}, {"on-vsr", "on-raft"}} {
		key, file := fmt.Sprintf("k%d", i), fmt.Sprintf("%s/backup%d", dir, i)
		run("kv", "put", key, "here", "-g", way[0])
		run("group", "snapshot", "save", way[0], file)
		run("group", "snapshot", "restore", way[1], file, "--confirm", way[1], "--from-group", way[0])
		if got := run("kv", "get", key, "-g", way[1]); got != "here\n" {
			t.Errorf("from %s to %s: %q", way[0], way[1], got)
		}
		run("kv", "put", key, "there", "-g", way[1])
	}
	_ = p.cmd.Process.Signal(os.Interrupt)
	p.wait(t)
}

// The journal of a replica is deleted, but the node keeps all other data. The replica must
// not vote. The status recommends a command, and that command repairs the replica.
func TestAWipedJournalDoesNotVote_extended(t *testing.T) {
	t.Parallel()
	cl := agentsOf(t, onVSR("disk"))
	n, other := cl.Nodes[2], cl.Nodes[0]
	must(t, "kv", "put", "a", "1", "--addr", other.ClientAddr())
	settled(t, cl)
	dir := journalOfNode(t, n)
	n.Process().Kill()
	files, _ := filepath.Glob(dir + "/*")
	for _, f := range files {
		if err := os.RemoveAll(f); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	var out string
	eventually.True(t, "the status recommends 'group replace'", func() bool {
		out, _ = diarchy(t, "group", "status", "orders", "--addr", other.ClientAddr())
		return regexp.MustCompile(`problem: replica n3.*diarchy group replace [a-z]+ n3 n3`).MatchString(out)
	})
	must(t, "kv", "put", "a", "2", "--addr", other.ClientAddr())
	must(t, "group", "replace", "orders", "n3", "n3", "--addr", other.ClientAddr(), "--timeout", "60s")
	settled(t, cl)
}

// All three replicas of a group in memory mode restart at the same time. Only their newest
// snapshots are left, on disk. One replica is recovered from its snapshot alone, and then
// the other two replicas join it.
func TestMemoryModeWithAllLost_extended(t *testing.T) {
	t.Parallel()
	cl := agentsOf(t, onVSR("memory")+"snapshot {\n  entries = 20\n}\n")
	left := cl.Nodes[0]
	at := []string{"--addr", left.ClientAddr()}
	run := func(args ...string) string { t.Helper(); return must(t, append(args, at...)...) }
	for i := range 30 {
		run("kv", "put", fmt.Sprintf("k%02d", i), "kept")
	}
	settled(t, cl)
	eventually.True(t, "the replica has a snapshot", func() bool {
		var s statusRow
		out, _ := diarchy(t, append([]string{"group", "status", "orders", "-o", "json"}, at...)...)
		_ = json.Unmarshal([]byte(out), &s)
		for _, r := range s.Replicas {
			if r.Node == left.Name && r.Snapshot > 0 {
				return true
			}
		}
		return false
	})
	restart(t, cl.Nodes...)
	eventually.True(t, "the status reports that the replicas cannot recover", func() bool {
		out, _ := diarchy(t, append([]string{"group", "status", "orders"}, at...)...)
		return strings.Count(out, "problem: replica n") == 3
	})
	left.Process().Kill()
	if out, code := diarchy(t, "group", "recover", "orders", "--data-dir", left.DataDir, "--peers", "n1,n2", "--i-accept-loss"); code != 1 || !strings.Contains(out, "recover it alone") {
		t.Errorf("a recovery with two replicas, which have different snapshots: exit code %d\n%s", code, out)
	}
	if out := must(t, "group", "recover", "orders", "--data-dir", left.DataDir, "--peers", "n1", "--i-accept-loss"); !regexp.MustCompile(`newest snapshot at [1-9]`).MatchString(out) {
		t.Errorf("the output does not name the newest snapshot:\n%s", out)
	}
	if err := left.Start(); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "the recovered group accepts writes", func() bool {
		_, code := diarchy(t, append([]string{"kv", "put", "after", "x", "--timeout", "3s"}, at...)...)
		return code == 0
	})
	if got := run("kv", "get", "k05"); got != "kept\n" {
		t.Errorf("a key from the snapshot has the value %q", got)
	}
	for _, n := range []string{"n2", "n3"} {
		run("group", "add-learner", "orders", n)
		run("group", "promote", "orders", n)
	}
	settled(t, cl)
	sameState(t, cl)
}
