//go:build unix

package cli

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	agekey "filippo.io/age"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestEveryCommandKnowsEveryArchive gives each kind of archive to each command that reads one. The
// command takes the file, or says what it is. All commands show the cluster's id as the node does.
func TestEveryCommandKnowsEveryArchive(t *testing.T) {
	t.Parallel()
	dir, store := tempHere(t), t.TempDir()
	cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 1, AnyPorts: true})
	ctx := eventually.Context(t)
	if err := cl.Start(ctx); err != nil {
		t.Fatal(err)
	}
	key, err := agekey.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	n := cl.Nodes[0]
	online := func(line string) []string { return strings.Fields(line + " --addr " + n.ClientAddr()) }
	eventually.True(t, "the group is created", func() bool {
		_, code := diarchy(t, online("group create orders --replicas 1 --engine vsr")...)
		return code == 0
	})
	for _, line := range []string{
		"kv put a 1", "group snapshot save orders " + store + "/group", "backup save " + store, "backup save " + store + "/cluster",
		"backup save " + store + "/secret --recipient " + key.Recipient().String(), "debug " + store + "/bundle --seconds 1",
	} {
		must(t, online(line)...)
	}
	nodes, err := clientOf(t, cl).Nodes(ctx)
	if err != nil {
		t.Fatal(err)
	}
	id := nodes[0].GetCluster()
	n.Process().Kill()
	for line, times := range map[string]int{
		"backup list " + store: 2, "backup inspect " + store + "/cluster": 1, "journal inspect --group orders " + n.DataDir: 1,
	} {
		if out := must(t, strings.Fields(line)...); strings.Count(out, id) != times {
			t.Errorf("%s: expected the id %s %d times:\n%s", line, id, times, out)
		}
	}
	var archive bytes.Buffer // like the files in backups/ that 'group recover' of earlier releases wrote
	groups, _ := filepath.Glob(n.DataDir + "/groups/*")
	w := tar.NewWriter(&archive)
	if err := errors.Join(w.AddFS(os.DirFS(groups[0])), w.Close()); err != nil {
		t.Fatal(err)
	}
	aside := write(t, t.TempDir()+"/recover.tar", archive.String())
	if err := errors.Join(n.Start(), n.WaitReady(ctx)); err != nil {
		t.Fatal(err)
	}

	const ofGroup, ofCluster = "group snapshot ", "backup "
	listed := must(t, "backup", "list", store)
	for _, f := range []struct{ path, is, takenBy string }{
		{store + "/group", "is a backup of one group", ofGroup},
		{store + "/cluster", "is a backup of a cluster", ofCluster},
		{store + "/secret", "is encrypted", ""},
		{store + "/bundle", "is compressed with gzip", ""},
		{aside, "is a replica's directory that 'diarchy group recover'", ""},
	} {
		if strings.HasPrefix(f.path, store) && !strings.Contains(listed, f.path+" "+f.is) {
			t.Errorf("the list does not say that %s %s:\n%s", f.path, f.is, listed)
		}
		if f.takenBy != "" {
			must(t, strings.Fields(f.takenBy+"inspect "+f.path)...)
		}
		for _, args := range [][]string{
			strings.Fields("group snapshot inspect"), online("group snapshot restore orders --confirm orders"),
			strings.Fields("backup inspect"), online("backup verify"), online("backup restore"),
			strings.Fields("backup list"), strings.Fields("journal inspect"),
		} {
			line := strings.Join(args, " ")
			if f.takenBy != "" && strings.HasPrefix(line, f.takenBy) && line != "backup list" {
				continue
			}
			if out, code := diarchy(t, append(args, f.path)...); code != 1 || !strings.Contains(out, f.is) {
				t.Errorf("%s %s: exit code %d, expected 1 and %q:\n%s", line, f.path, code, f.is, out)
			}
		}
	}
}
