//go:build unix

package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// addresses returns n free addresses on this computer.
func addresses(t *testing.T, n int) []string {
	t.Helper()
	taken, out := map[int]bool{}, []string{}
	for range n {
		port, err := dev.Port(0, taken)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, dev.Loopback(port))
	}
	return out
}

// soloFlags returns the command line of an agent that forms a cluster alone.
func soloFlags(t *testing.T, dir string) (flags []string, client string) {
	a := addresses(t, 3)
	return []string{
		"agent", "--name", "n1", "--data-dir", dir, "--gossip-bootstrap-expect", "1", "--gossip-timing", "local",
		"--gossip-bind", a[0], "--peer-bind", a[1], "--client-bind", a[2],
	}, a[2]
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	r, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode, string(b)
}

// ready waits until a node reports that it is ready.
func ready(t *testing.T, addr string) {
	t.Helper()
	eventually.True(t, addr+" is ready", func() bool {
		r, err := http.Get("http://" + addr + "/readyz")
		if err != nil {
			return false
		}
		defer r.Body.Close()
		return r.StatusCode == http.StatusOK
	})
}

func TestAgentDev(t *testing.T) {
	t.Parallel()
	tmp := tempHere(t)
	a := addresses(t, 3)
	p := start(t, []string{"TMPDIR=" + tmp}, "agent", "-dev", "-gossip-bind="+a[0], "-peer-bind="+a[1], "-client-bind="+a[2])
	banner := p.await(t, `(?s)diarchy \S+\n\n  node +dev \(\S+\)\n  data +(\S+)\n.*groups +kv`)
	if !strings.HasPrefix(banner[1], tmp) {
		t.Errorf("the data directory is %s, expected one in %s", banner[1], tmp)
	}
	ready(t, a[2])
	if got := must(t, "kv", "put", "a", "1", "--addr", a[2]); got != "revision 1\n" {
		t.Errorf("put: %q", got)
	}
	_, metrics := get(t, "http://"+a[2]+"/metrics")
	for _, name := range []string{"diarchy_commit_latency_seconds", `diarchy_raft_term{group="kv"`, "raft_", "memberlist_", "go_goroutines"} {
		if !strings.Contains(metrics, name) {
			t.Errorf("/metrics has no %s", name)
		}
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != 0 {
		t.Errorf("SIGTERM: exit code %d", code)
	}
	if left, _ := filepath.Glob(tmp + "/*"); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}

// An agent that cannot start reports the reason and exits with code 1. Its data
// directory can be used afterwards.
func TestAgentRefusesToStart_extended(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	flags, addr := soloFlags(t, dir+"/n1")
	refused := func(want string, args ...string) {
		t.Helper()
		p := start(t, nil, args...)
		if code := p.wait(t); code != 1 {
			t.Errorf("%v: exit code %d, expected 1", args, code)
		}
		if !strings.Contains(p.output(), want) {
			t.Errorf("%v: expected %q; the output is\n%s", args, want, p.output())
		}
	}
	with := func(more ...string) []string { return append(append([]string(nil), flags...), more...) }
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, setting := range []string{"gossip-bind", "peer-bind", "client-bind"} {
		refused("address already in use", with("--"+setting, l.Addr().String())...)
		refused(strings.ReplaceAll(setting, "-", "."), with("--"+setting, l.Addr().String())...)
	}
	refused("beyond loopback", with("--client-bind", "0.0.0.0:7999")...)
	file := write(t, dir+"/file", "")
	refused("is not a directory", with("--data-dir", file)...)
	refused("make the data directory", with("--data-dir", file+"/below")...)
	refused("encrypt_file", with("--gossip-encrypt-file", write(t, dir+"/key", "not a key"))...)

	p := start(t, nil, flags...)
	ready(t, addr)
	refused("is in use by process", flags...)
	if code, text := get(t, "http://"+addr+"/healthz"); code != http.StatusOK {
		t.Errorf("the node that was already running: %d %s", code, text)
	}
	_ = p.cmd.Process.Signal(os.Interrupt)
	if code := p.wait(t); code != 0 {
		t.Errorf("Ctrl-C: exit code %d", code)
	}
	refused(`belongs to node "n1", and this node is configured as "n2"`, with("--name", "n2")...)
}

// SIGTERM must end a node that still waits for other nodes to form a cluster. After a
// restart it waits again.
func TestSIGTERMWhileItWaitsForOthers(t *testing.T) {
	t.Parallel()
	flags, addr := soloFlags(t, tempHere(t)+"/n1")
	flags = append(flags, "--gossip-bootstrap-expect", "3", "--gossip-join", addresses(t, 1)[0])
	for range 2 {
		p := start(t, nil, flags...)
		eventually.True(t, "the node reports how many nodes are missing", func() bool {
			out, code := diarchy(t, "ready", "--addr", addr)
			return code == 1 && strings.Contains(out, "1 of 3 (bootstrap_expect)")
		})
		eventually.True(t, "a read fails with the reason", func() bool { // at first, while the node still looks for other nodes, a read may time out with another error
			out, code := diarchy(t, "kv", "get", "a", "--addr", addr, "--timeout", "1s")
			return code == 1 && strings.Contains(out, "not formed or joined a cluster yet")
		})
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
		if code := p.wait(t); code != 0 {
			t.Errorf("SIGTERM: exit code %d", code)
		}
	}
}

// If a group's configuration differs from the catalogue, the agent stops. The error names
// both values.
func TestGroupBlockThatDiffers(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	flags, addr := soloFlags(t, dir+"/n1")
	group := "group \"g\" {\n  engine = \"raft\"\n  machine = \"builtin:kv\"\n  replicas = 1\n  options = { log_store = %q }\n}\n"
	file := write(t, dir+"/groups.hcl", fmt.Sprintf(group, "wal"))
	flags = append(flags, "-c", file)
	p := start(t, nil, flags...)
	ready(t, addr)
	_ = p.cmd.Process.Signal(os.Interrupt)
	p.wait(t)
	write(t, file, fmt.Sprintf(group, "boltdb"))
	p = start(t, nil, flags...)
	if code := p.wait(t); code != 1 {
		t.Errorf("exit code %d, expected 1", code)
	}
	for _, want := range []string{`group "g" of the configuration`, "wal", "boltdb"} {
		if !strings.Contains(p.output(), want) {
			t.Errorf("the output does not contain %q:\n%s", want, p.output())
		}
	}
}

// Three nodes use TLS certificates, encrypted gossip and access tokens. SIGHUP loads new
// tokens.
func TestTLSTokensAndReload_extended(t *testing.T) {
	t.Parallel()
	cl, dir := agentsWithTokens(t)
	first := cl.Nodes[0]
	ask := func(token string, args ...string) (string, int) {
		t.Helper()
		args = append(args, "--addr", first.ClientAddr(), "--ca-file", dir+"/ca.pem")
		if token != "" {
			args = append(args, "--token-file", write(t, dir+"/"+token+".token", token))
		}
		return diarchy(t, args...)
	}
	eventually.True(t, "a write succeeds over TLS", func() bool {
		_, code := ask("first-admin", "kv", "put", "a", "1", "--group", "orders")
		return code == 0
	})
	if out, code := ask("first-reader", "kv", "get", "a", "--group", "orders"); code != 0 || out != "1\n" {
		t.Errorf("a read with the read-only token: %d %s", code, out)
	}
	for token, want := range map[string]string{"first-reader": "administrator token", "": "token is needed", "wrong": "token is needed"} {
		if out, code := ask(token, "kv", "put", "a", "2", "--group", "orders"); code != 1 || !strings.Contains(out, want) {
			t.Errorf("a write with token %q: exit code %d, expected 1 and %q:\n%s", token, code, want, out)
		}
	}
	// These are the steps of "Rotate the admin token" in docs/operating/rotate-secrets.md.
	const old, next = "first-admin-of-the-cluster", "second-admin-of-the-cluster"
	for _, step := range []struct{ file, valid string }{
		{old, old}, {old + "\n" + next + "\n", next}, {old + "\n" + next + "\n", old}, {"# only the new one\n" + next, next},
	} {
		write(t, dir+"/admin", step.file)
		_ = first.Process().Signal(syscall.SIGHUP)
		eventually.True(t, step.valid+" is accepted", func() bool {
			_, code := ask(step.valid, "members")
			return code == 0
		})
	}
	eventually.True(t, "the old token is refused", func() bool {
		_, code := ask(old, "members")
		return code == 1
	})
	if out, code := diarchy(t, "members", "--addr", first.ClientAddr()); code != 1 {
		t.Errorf("without TLS: exit code %d\n%s", code, out)
	}
}

// TestCommands runs the commands that talk to a node, on a cluster of three nodes.
func TestCommands(t *testing.T) {
	t.Parallel()
	const engine = "raft"
	cl := agents(t, engine)
	addr := cl.Nodes[0].ClientAddr()
	dir := tempHere(t)
	run := func(args ...string) (string, int) { return diarchy(t, append(args, "--addr", addr)...) }
	// A line with this prefix depends on work in the background, such as a follower catching up.
	// It is repeated until it has the expected result.
	const soon = "soon: "
	for _, row := range []struct {
		line string
		code int
		want string // regular expression for the output
	}{
		{"members", 0, `(?s)NAME +ADDRESS +STATUS.*n1 .*alive.*orders,system.*n2 .*n3 `},
		{"ready --wait", 0, `^ready\n$`},
		{"upgrade status", 0, `(?s)NODE +RELEASE.*n1 +\S+ +up to \d.*feature level \d`},
		{"upgrade finish", 0, `the cluster is at feature level \d`},
		{"node drain n9", 1, `no such node: "n9"`},
		{soon + "node drain n3", 1, `no other node can take the replica of group "orders".*--shrink`}, // it names "system" until "orders" can change its members
		{"node drain n3 --cancel", 0, `n3 stays`},
		{"group list", 0, `orders +` + engine + ` +builtin:kv +3 +disk +n\d,n\d,n\d`},
		{"group status orders", 0, `(?s)orders: builtin:kv, engine ` + engine + `, leader n\d, ` + regexp.QuoteMeta(strings.Fields(termOf(engine, 1))[0]) + ` \d+\n.*leader +voter`},
		{"group status nothing", 1, `no such group: "nothing"`},
		{"group peers orders", 0, `(?s)n\d +voter +leader`},
		{"kv put a 1 --group orders", 0, `^revision \d+\n$`},
		{"kv get a --group orders", 0, `^1\n$`},
		{soon + "kv get a --group orders --consistency stale -o json", 0, `"value": "1"`},
		{"kv get a --group orders --zone nowhere", 0, `^1\n$`},
		{"kv get nothing --group orders", 1, `key "nothing" is not there`},
		{"kv put empty  --file " + write(t, dir+"/empty", "") + " --group orders", 0, `revision`},
		{"kv cas a 99 2 --group orders", 1, `key "a" is at revision \d+, expected at 99`},
		{"kv cas b 0 2 --group orders", 0, `revision`},
		{"kv list --group orders", 0, `(?s)a +1.*b +2.*empty +""`},
		{"kv list b --keys -o json --group orders", 0, `"key": "b"`},
		{"kv delete b --group orders", 0, `revision`},
		{"kv delete b --group orders", 0, `nothing to delete`},
		{"kv put old/1 1 --group orders", 0, `revision`},
		{"kv delete --prefix '' --group orders", 2, `--all removes all keys`},
		{"kv delete --all old/ --group orders", 2, `takes no KEY`},
		{"kv delete --prefix old/ --revision 1 --group orders", 2, `for a single key`},
		{"kv delete b --revision 0 --group orders", 2, `--revision is 0`},
		{"kv delete --prefix old/ --group orders", 0, `^keys deleted: 1\n$`},
		{"kv put a 1", 0, `^revision`}, // without a group's name, because there is only one key-value group
		{"propose orders 'add n 5'", 0, `^5 \(revision \d+\)\n$`},
		{"propose orders 'add a x'", 2, `expected`},
		{"propose orders 'add a 9223372036854775807'", 1, `out of range`},
		{"propose orders frob", 2, `expected`},
		{"query orders 'get n'", 0, `^5\n$`},
		{"query orders 'list'", 0, `KEY`},
		{"group transfer orders", 0, `transferred`},
		{"group transfer orders n9", 1, `no such node`},
		{"group promote orders n1", 0, `done`},
		{"group place-leader orders", 2, `one of --node, --zone and --anywhere`},
		{"group place-leader orders --zone moon", 2, `no node is in zone "moon"`},
		{"group place-leader orders --node n1", 0, `its leader should be on n1`},
		{soon + "group status orders", 0, `leader n1 \(should be n1\)`},
		{"group place-leader orders --anywhere", 0, `may be anywhere`},
		{"group quota orders 0", 2, `"0" is no quota`},
		{"group quota system 1GiB", 2, `cannot have a quota`},
		{"group quota orders 100B", 0, `a new quota: its state has .* of 100 B`},
		{"group quota orders", 0, `a quota of 100 bytes: its state has`},
		{"group quota orders 1,5GB", 2, `comma is ambiguous`},
		{"kv put more data", 1, `over the group's quota.*nothing was changed`},
		{"group status orders", 0, `(?s)state: .* of 100 B.*'diarchy group quota orders 1MiB'`},
		{"group quota orders none", 0, `has no quota`},
		{"group create extra --replicas 9", 2, `the cluster has 3 live nodes: start more nodes`},
		{"group create extra --machine builtin:sql", 2, `sql`},
		{"group create extra --node n1 --node n2 --node n3", 0, `created group extra`},
		{"group create extra --engine paxos", 2, `expected one of raft`},
		{"kv put x y --group extra", 0, `revision 1`},
		{"kv put a 1", 2, `there are 2 groups of the key-value machine \(extra, orders\): say which with --group`},
		{"kv get a", 2, `--group`},
		{"kv list", 2, `--group`},
		{"group snapshot save extra " + dir + "/backup", 0, `machine kv\) is in`},
		{"group snapshot save extra " + dir + "/backup", 1, `exists: choose another file`},
		{"group snapshot save extra -", 0, `(?s)meta\.json.*SHA256SUMS`},
		{soon + "group snapshot save extra " + dir + "/stale --stale", 0, `group extra up to command \d`},
		{"kv put x z --group extra", 0, `revision 2`},
		{"group snapshot restore extra " + dir + "/backup --confirm extra", 0, `group extra is restored`},
		{"kv get x --group extra", 0, `^y\n$`},
		{"group snapshot restore extra " + dir + "/empty --confirm extra", 1, `not a backup.*nothing was changed`},
		{"group destroy extra --confirm extra", 0, `group extra is destroyed`},
		{"kv get x --group extra", 1, `no such group`},
		{"group destroy system --confirm system", 1, `system`},
		{"plugin list", 0, `NAME`},
		{"plugin info nothing", 2, `has no plugin "nothing"`},
		{"force-leave n2", 1, `n2 .*is alive`},
		{"force-leave n9", 1, `no member "n9"`},
		{"join " + closedPort(t), 2, `no other node answered`},
		{"join " + dev.Loopback(cl.Nodes[1].Gossip), 0, `1 of 1 addresses answered`},
	} {
		line, repeated := strings.CutPrefix(row.line, soon)
		words, err := shellWords("diarchy " + line)
		if err != nil {
			t.Fatal(err)
		}
		check := func() error {
			out, code := run(words[1:]...)
			if code != row.code || !regexp.MustCompile(row.want).MatchString(out) {
				return fmt.Errorf("exit code %d, expected %d and %s; the output is\n%s", code, row.code, row.want, out)
			}
			return nil
		}
		if repeated {
			eventually.NoError(t, line, check)
		} else if err := check(); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
	inspected := must(t, "group", "snapshot", "inspect", dir+"/backup", "-o", "json")
	var backup struct {
		Group  string
		Number int
	}
	if err := json.Unmarshal([]byte(inspected), &backup); err != nil || backup.Group != "extra" || backup.Number != 1 {
		t.Errorf("inspected: %v\n%s", err, inspected)
	}
	tailAndWatch(t, addr)
	// After 'diarchy leave' the node shuts down normally, and the other nodes list it as
	// left.
	last := cl.Nodes[2]
	must(t, "leave", "--addr", last.ClientAddr())
	if err := last.Process().Err(); err != nil {
		t.Errorf("the node that left ended with %v", err)
	}
	eventually.True(t, "n3 is listed as left", func() bool {
		return regexp.MustCompile(`n3 .* left`).MatchString(must(t, "members", "--addr", addr))
	})
	if out := must(t, "leave", "--addr", cl.Nodes[1].ClientAddr()); !strings.Contains(out, "Warning: without this node these groups have no quorum") ||
		!strings.Contains(out, "orders, system") {
		t.Errorf("the second node of three left without a warning: %s", out)
	}
}

// tailAndWatch checks 'group tail' and 'kv get --watch' while a key changes.
func tailAndWatch(t *testing.T, addr string) {
	t.Helper()
	tail := start(t, nil, "group", "tail", "orders", "--from", "1", "--addr", addr)
	watch := start(t, nil, "kv", "get", "watched", "--watch", "--group", "orders", "--addr", addr)
	all := start(t, nil, "kv", "watch", "wat", "--group", "orders", "--addr", addr)
	watch.await(t, `\(key "watched" is not there\)`)
	txn := []string{"kv", "txn", "if absent watched then put watched one; put other two", "--group", "orders", "--addr", addr}
	must(t, txn...)
	if out, code := diarchy(t, txn...); code != 1 || !strings.Contains(out, "nothing was written: condition 1 does not hold: key watched is one at revision") {
		t.Errorf("a condition that does not hold: exit code %d\n%s", code, out)
	}
	watch.await(t, `one\n`)
	all.await(t, `watched = one\n`)
	must(t, "kv", "delete", "watched", "--group", "orders", "--addr", addr)
	watch.await(t, `(?s)one\n.*is not there`)
	tail.await(t, `(?s)1\t\S+\t".*watched.*watched`)
	all.await(t, `watched = one\nwatched deleted\n`)
	for _, p := range []*started{tail, watch, all} {
		_ = p.cmd.Process.Signal(os.Interrupt)
		if code := p.wait(t); code != 0 {
			t.Errorf("%v: Ctrl-C: exit code %d\n%s", p.cmd.Args, code, p.output())
		}
	}
}

// The system group and another group have lost their quorum, because two of three nodes are
// gone. 'diarchy group recover' restores both groups with the only node that is left.
func TestRecover_extended(t *testing.T) { onEachEngine(t, recoverLoss) }

func recoverLoss(t *testing.T, engine string) {
	cl := agents(t, engine)
	addr := cl.Nodes[0].ClientAddr()
	// Without the third node, the write's quorum includes the first, which alone will survive. A stale
	// read would not prove that: on vsr, a replica can apply a committed write before it has stored it.
	cl.Nodes[2].Process().Kill()
	eventually.True(t, "the first two nodes store a write", func() bool {
		_, code := diarchy(t, "kv", "put", "a", "1", "--group", "orders", "--addr", addr)
		return code == 0
	})
	for _, n := range cl.Nodes[:2] {
		n.Process().Kill()
	}
	left := cl.Nodes[0]
	for _, group := range []string{"orders", "system"} {
		if out, code := diarchy(t, "group", "recover", group, "--data-dir", left.DataDir, "--peers", "n1"); code != 1 || !strings.Contains(out, "--i-accept-loss") {
			t.Fatalf("without --i-accept-loss: exit code %d\n%s", code, out)
		}
		if out := must(t, "group", "recover", group, "--data-dir", left.DataDir, "--peers", "n1", "--dry-run", "--i-accept-loss"); strings.Contains(out, "is in incarnation") {
			t.Fatalf("a dry run has recovered the group:\n%s", out)
		}
		t.Logf("%s", must(t, "group", "recover", group, "--data-dir", left.DataDir, "--peers", "n1", "--i-accept-loss"))
	}
	if err := left.Start(); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "the recovered group accepts writes", func() bool {
		_, code := diarchy(t, "kv", "put", "b", "2", "--group", "orders", "--addr", addr, "--timeout", "5s")
		return code == 0
	})
	if got := must(t, "kv", "get", "a", "--group", "orders", "--addr", addr); got != "1\n" {
		t.Errorf("the key written before the recovery has the value %q", got)
	}
}
