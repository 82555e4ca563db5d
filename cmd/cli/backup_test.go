//go:build unix

package cli

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	agekey "filippo.io/age"

	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestLostClusterIsRestored_extended follows the steps of
// docs/operating/restore-cluster.md: the nodes save the cluster by their schedule, encrypted and under load.
// Then all nodes are lost, and three new nodes get the data.
func TestLostClusterIsRestored_extended(t *testing.T) {
	t.Parallel()
	store, dir := t.TempDir(), tempHere(t)
	key, err := agekey.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	keyFile := write(t, dir+"/key.txt", "# public key: "+key.Recipient().String()+"\n"+key.String()+"\n")
	block := fmt.Sprintf("backup {\n schedule = \"@every 1s\"\n to = %q\n keep = 3\n recipients = [%q]\n}\n", store, key.Recipient())
	groups := map[string]string{"orders": "raft", "ledger": "vsr"}
	blocks := block + strings.ReplaceAll(ordersGroup("vsr"), "orders", "ledger") + ordersGroup("raft")
	start := func(name, blocks string) *dev.Cluster {
		if err := os.Mkdir(dir+"/"+name, 0o700); err != nil {
			t.Fatal(err)
		}
		cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir + "/" + name, Nodes: 3, Blocks: steady + blocks, OwnTimeouts: true, AnyPorts: true})
		ctx := eventually.Context(t)
		if err := cl.Start(ctx); err != nil {
			t.Fatal(err)
		}
		return cl
	}

	old := start("a", blocks)
	loads, acked := map[string]*load{}, map[string]map[string]uint64{}
	for g := range groups {
		loads[g] = startLoad(t, clientOf(t, old).Group(g))
		loads[g].more(t, 50)
	}
	for g, l := range loads {
		l.mu.Lock()
		acked[g] = maps.Clone(l.acked)
		l.mu.Unlock()
	}
	written := time.Now()
	newest := func() backup.File {
		files, err := backup.Dir(store).List(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		f, _ := backup.Newest(files)
		return f
	}
	eventually.True(t, "a backup was taken after these writes", func() bool { return newest().Taken.After(written) })
	out := must(t, "backup", "verify", store, "--identity", keyFile, "--addr", old.Nodes[1].ClientAddr())
	for g, l := range loads {
		if !strings.Contains(out, "verified  "+g+"\n") {
			t.Errorf("group %s was not verified:\n%s", g, out)
		}
		l.stop()
		l.all.Wait()
		l.acked = acked[g]
	}
	old.Kill()
	if err := os.RemoveAll(dir + "/a"); err != nil {
		t.Fatal(err)
	}

	last := backup.Dir(store).Location(newest().Name)
	fresh := start("b", block)
	n := fresh.Nodes[2]
	for _, want := range []string{"restored  ", "skipped   "} {
		out = must(t, "backup", "restore", last, "--identity", keyFile, "--addr", n.ClientAddr())
		for g := range groups {
			if !strings.Contains(out, want+g) {
				t.Errorf("group %s is not %s:\n%s", g, want, out)
			}
		}
	}
	if out := must(t, "group", "list", "--addr", n.ClientAddr()); strings.Contains(out, "backup-verify") {
		t.Errorf("a temporary group is left:\n%s", out)
	}
	for g, l := range loads {
		l.verify(t, clientOf(t, fresh).Group(g))
	}
}

func TestManualBackupIsEncrypted(t *testing.T) {
	t.Parallel()
	store, dir := t.TempDir(), tempHere(t)
	key, err := agekey.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	keyFile := write(t, dir+"/key.txt", key.String()+"\n")
	start := func(name, blocks string) string {
		if err := os.Mkdir(dir+"/"+name, 0o700); err != nil {
			t.Fatal(err)
		}
		cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir + "/" + name, Nodes: 1, Blocks: blocks, AnyPorts: true})
		if err := cl.Start(eventually.Context(t)); err != nil {
			t.Fatal(err)
		}
		return cl.Nodes[0].ClientAddr()
	}
	refuses := func(why string, args ...string) {
		t.Helper()
		if out, code := diarchy(t, args...); code == 0 || !strings.Contains(out, why) {
			t.Errorf("%v exits with %d: %s", args, code, out)
		}
	}
	encrypting := start("a", fmt.Sprintf("backup {\n schedule = \"@yearly\"\n to = %q\n recipients = [%q]\n}\n", store, key.Recipient()))
	for _, place := range []string{store, dir + "/file"} {
		must(t, "backup", "save", place, "--addr", encrypting)
		refuses(backup.ErrNoKey.Error(), "backup", "inspect", place)
		must(t, "backup", "inspect", place, "--identity", keyFile)
	}
	refuses("has encrypted backups", "group", "snapshot", "save", "system", store+"/group", "--addr", encrypting)
	refuses("--plain", "backup", "save", store, "--addr", start("b", ""))
	must(t, "backup", "save", store+"/plain", "--plain", "--addr", encrypting)
	must(t, "backup", "inspect", store+"/plain")
}
