//go:build unix

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// ordersGroup returns the configuration of a group with three replicas.
func ordersGroup(engine string) string {
	return fmt.Sprintf("group \"orders\" {\n  engine   = %q\n  machine  = \"builtin:kv\"\n  replicas = 3\n}\n", engine)
}

// onEachEngine runs a test once for each engine. The test creates its group on the given
// engine.
func onEachEngine(t *testing.T, test func(t *testing.T, engine string)) {
	t.Parallel()
	for _, engine := range engineNames() {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			test(t, engine)
		})
	}
}

func agents(t *testing.T, engine string) *dev.Cluster {
	t.Helper()
	return agentsOf(t, ordersGroup(engine))
}

// steady has timeouts with which a busy computer causes no election. An election would leave the
// outcome of an operator's command unknown.
const steady = "timing {\n  heartbeat = \"2s\"\n  election  = \"2s\"\n}\n"

// newAgents creates nodes without starting them. The nodes are killed when the test ends.
// If the test has failed, newAgents prints the end of each node's log.
func newAgents(t *testing.T, c dev.ClusterConfig) *dev.Cluster {
	t.Helper()
	cl, err := dev.NewCluster(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cl.Panics(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for _, n := range cl.Nodes {
				t.Logf("%s:\n%s", n.Log, n.LastLines(40))
			}
		}
		cl.Kill()
	})
	return cl
}

// agentsOf starts three nodes with the given configuration blocks. The blocks must contain
// the group "orders".
func agentsOf(t *testing.T, blocks string) *dev.Cluster {
	t.Helper()
	dir := tempHere(t)
	cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, Blocks: steady + blocks, OwnTimeouts: true, AnyPorts: true})
	ctx := eventually.Context(t)
	if err := cl.Start(ctx); err != nil {
		t.Fatal(err)
	}
	settled(t, cl)
	return cl
}

// settled waits until all three replicas of the group are running and have applied all
// commands.
func settled(t *testing.T, cl *dev.Cluster) {
	t.Helper()
	ctx := eventually.Context(t)
	if _, err := cl.AwaitGroup(ctx, "orders", dev.AllRunning(3)); err != nil {
		t.Fatal(err)
	}
}

func clientOf(t *testing.T, cl *dev.Cluster) *client.Client {
	t.Helper()
	var addrs []string
	for _, n := range cl.Nodes {
		addrs = append(addrs, n.ClientAddr())
	}
	c, err := client.New(client.Config{Addresses: addrs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// load is a workload. It writes each key once, and records which writes were acknowledged.
type load struct {
	mu    sync.Mutex
	acked map[string]uint64 // command number of each acknowledged key
	count atomic.Int64
	hurry atomic.Bool // true while the test waits for acknowledgements
	stop  context.CancelFunc
	all   sync.WaitGroup
}

const (
	loadWriters = 8
	// pauseMax limits the random pause between two writes of one writer. The pauses leave CPU
	// time for the agents. While the test waits for writes, the limit is a twentieth of
	// pauseMax.
	pauseMax = 100 * time.Millisecond
)

func startLoad(t *testing.T, g *client.Group) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{acked: map[string]uint64{}, stop: cancel}
	for w := range loadWriters {
		l.all.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("w%d/%06d", w, i)
				written, err := g.KV().Put(ctx, key, []byte(key), 0)
				if err != nil {
					if ctx.Err() == nil {
						t.Errorf("write of %s: %v", key, err)
					}
					return // this write may have happened, so it is not recorded
				}
				l.mu.Lock()
				l.acked[key] = written.Token.Number
				l.mu.Unlock()
				l.count.Add(1)
				pause := rand.N(pauseMax)
				if l.hurry.Load() {
					pause /= 20
				}
				time.Sleep(pause)
			}
		})
	}
	t.Cleanup(func() { l.stop(); l.all.Wait() })
	return l
}

// The method "more" waits until n further writes are acknowledged, and returns how long
// that took.
func (l *load) more(t *testing.T, n int64) time.Duration {
	t.Helper()
	l.hurry.Store(true)
	defer l.hurry.Store(false)
	began, from := time.Now(), l.count.Load()
	eventually.True(t, fmt.Sprintf("%d more acknowledgements", n), func() bool { return l.count.Load() >= from+n })
	return time.Since(began)
}

// verify reads all keys back linearizably. Every acknowledged key must have its value, and
// the revision must be the number of the acknowledged command.
func (l *load) verify(t *testing.T, g *client.Group) {
	t.Helper()
	l.stop()
	l.all.Wait()
	found := map[string]kv.Item{}
	for page := (kv.List{Prefix: "w", Limit: kv.MaxListItems}); ; {
		items, more, err := g.KV().List(t.Context(), page, client.ReadOptions{})
		if err != nil {
			t.Fatalf("read everything back: %v", err)
		}
		for _, i := range items {
			found[i.Key], page.After = i, i.Key
		}
		if !more {
			break
		}
	}
	numbers := map[uint64]string{}
	lost := 0
	for _, k := range slices.Sorted(maps.Keys(l.acked)) {
		if other, twice := numbers[l.acked[k]]; twice {
			t.Errorf(mark.Unsafe+"commands of %s and %s were acknowledged with one number, %d", k, other, l.acked[k])
		}
		numbers[l.acked[k]] = k
		if item, is := found[k]; !is || string(item.Value) != k || item.Revision != l.acked[k] {
			lost++
			t.Errorf(mark.Unsafe+"%s was acknowledged as command %d; read: found %t, %q, revision %d", k, l.acked[k], is, item.Value, item.Revision)
		}
	}
	t.Logf("%d writes were acknowledged, %d of them lost", len(l.acked), lost)
	if len(l.acked) == 0 {
		t.Error("nothing was written, so the test proves nothing")
	}
}

// sameState checks that the three replicas have the same state at the same command number.
func sameState(t *testing.T, cl *dev.Cluster) {
	t.Helper()
	ctx := eventually.Context(t)
	number, sum, err := cl.Compare(ctx, "orders")
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("all replicas agree at command %d: %.16s…", number, sum)
}

// A node that restarts with an empty disk must not vote, although it was a member before.
// 'group replace' makes it a member again.
func TestWipedNodeIsReplaced_extended(t *testing.T) {
	t.Parallel()
	cl := agents(t, "raft")
	c := clientOf(t, cl)
	g := c.Group("orders")
	l := startLoad(t, g)
	l.more(t, 100)
	victim, others := cl.Nodes[2], cl.Nodes[:2]
	before := idOf(t, victim)
	victim.Process().Kill()
	if err := os.RemoveAll(victim.DataDir); err != nil {
		t.Fatal(err)
	}
	if err := victim.Start(); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "gossip has the wiped node under a new id", func() bool {
		id := idOf(t, victim)
		return id != "" && id != before && strings.Contains(must(t, "members", "--addr", others[0].ClientAddr()), id)
	})
	after := idOf(t, victim)
	l.more(t, 100)
	for _, m := range peersOf(t, others[0]) {
		if m.ID == after {
			t.Errorf("the wiped node became a member without 'group replace': %+v", m)
		}
	}
	out, code := diarchy(t, "group", "promote", "orders", after, "--addr", others[0].ClientAddr())
	if code != 1 {
		t.Errorf("the wiped node was made a voter: exit code %d\n%s", code, out)
	}
	t.Logf("promoting the wiped node: %s", strings.TrimSpace(out))
	// The wiped node has its old name again, but is not a member of its groups. For each
	// group, it must log the command with which the operator makes it a member.
	for _, group := range []string{"orders", "system"} {
		advice := "diarchy group replace " + group + " n3 n3"
		eventually.True(t, "the wiped node's log says: "+advice, func() bool { return strings.Contains(readAll(t, victim.Log), advice) })
		t.Logf("%s", strings.TrimSpace(must(t, "group", "replace", group, "n3", "n3", "--addr", others[0].ClientAddr(), "--timeout", "60s")))
	}
	voters := map[string]bool{}
	for _, m := range peersOf(t, others[0]) {
		voters[m.ID] = m.Suffrage == "voter"
	}
	if len(voters) != 3 || !voters[after] || voters[before] {
		t.Errorf("members after the replacement: %v; expected %s to vote and %s to be gone", voters, after, before)
	}
	l.more(t, 100)
	l.verify(t, g)
	settled(t, cl)
	sameState(t, cl)
}

func readAll(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// idOf returns a node's id from its data directory; "" if the node has no id yet.
func idOf(t *testing.T, n *dev.Node) string {
	t.Helper()
	b, err := os.ReadFile(n.DataDir + "/node.json")
	if errors.Is(err, os.ErrNotExist) {
		return ""
	}
	var r struct {
		ID string `json:"id"`
	}
	if err != nil || json.Unmarshal(b, &r) != nil {
		return ""
	}
	return r.ID
}

type peer struct {
	ID, Node, Suffrage string
}

func peersOf(t *testing.T, n *dev.Node) []peer {
	t.Helper()
	var out struct{ Members []peer }
	if err := json.Unmarshal([]byte(must(t, "group", "peers", "orders", "-o", "json", "--addr", n.ClientAddr())), &out); err != nil {
		t.Fatal(err)
	}
	return out.Members
}

// TestGroupIsUpgraded_extended adds two new versions of a plugin to running agents, and upgrades the
// group under load. One of the two versions cannot run, so the upgrade to this version must be
// refused. The upgrade to the other version must succeed.
func TestGroupIsUpgraded_extended(t *testing.T) {
	t.Parallel()
	sum, err := filehash.SHA256(binary)
	if err != nil {
		t.Fatal(err)
	}
	block := func(label, machine string) string {
		return fmt.Sprintf("plugin %q {\n  path   = %q\n  sha256 = %q\n  args   = [\"plugin-serve\", %q]\n}\n", label, binary, sum, machine)
	}
	cl := agentsOf(t, block("kv", "kv")+strings.Replace(ordersGroup("vsr"), "builtin:kv", "plugin:kv", 1))
	g := clientOf(t, cl).Group("orders")
	l := startLoad(t, g)
	l.more(t, 100)
	upgrade := func(version string) (string, int) {
		return diarchy(t, "group", "upgrade", "orders", "--plugin", version, "--addr", cl.Nodes[0].ClientAddr())
	}
	for i, n := range cl.Nodes {
		f, err := os.OpenFile(n.Config, os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		text := block("kv@2", "kv") + block("kv@3", "none")
		if i == 2 {
			text = block("kv@2", "kv")
		}
		if _, err := f.WriteString(text); err != nil {
			t.Fatal(err)
		}
		_ = f.Close()
		_ = n.Process().Signal(syscall.SIGHUP)
		eventually.True(t, n.Name+" has read the new configuration", func() bool { return strings.Contains(n.LastLines(200), "added_plugins") })
	}
	if out, code := upgrade("kv@3"); code == 0 || !strings.Contains(out, "nothing was changed") {
		t.Errorf("a version that does not run: %d, %s", code, out)
	}
	if out, code := upgrade("kv@2"); code != 0 || !strings.Contains(out, "group orders runs kv@2") {
		t.Fatalf("%d, %s", code, out)
	}
	l.more(t, 100)
	l.verify(t, g)
	settled(t, cl)
	sameState(t, cl)
	// The group's block in the configuration names the old version. After a restart, the node must
	// still run the new one.
	cl.Nodes[1].Process().Kill()
	if err := cl.Nodes[1].Start(); err != nil {
		t.Fatal(err)
	}
	settled(t, cl)
	s, err := cl.Status(t.Context(), "orders")
	if err != nil || s.GetInfo().GetSpec().GetMachine() != "plugin:kv@2" {
		t.Errorf("%v, %v", s, err)
	}
	for _, r := range s.GetReplicas() {
		if r.GetMachine().GetRuns() != "plugin:kv@2" {
			t.Errorf("%s runs %s", r.GetName(), r.GetMachine().GetRuns())
		}
	}
}
