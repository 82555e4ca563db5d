//go:build unix

package dev

import (
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
)

func newCluster(t *testing.T, c ClusterConfig) *Cluster {
	t.Helper()
	c.Binary = "unused"
	cl, err := NewCluster(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Kill)
	return cl
}

func TestConfigurationsAreValidForAnAgent(t *testing.T) {
	dir := filepath.Join(t.TempDir(), `a "b" ${c} %{d} \e`)
	cl := newCluster(t, ClusterConfig{Dir: dir, Nodes: 3, AnyPorts: true, BlocksOf: func(i int) string {
		return "group \"g\" {\n  engine = \"raft\"\n  machine = \"builtin:kv\"\n}\n"
	}})
	seen := map[string]bool{}
	for _, n := range cl.Nodes {
		c, problems := configtext.Load(configtext.Sources{Paths: []string{n.Config}})
		problems = append(problems, c.Check(config.Known{Engines: map[string]func(string, map[string]string) error{"raft": nil}, Builtins: []string{"kv"}})...)
		if len(problems) > 0 {
			t.Fatalf("%s: %v", n.Config, problems)
		}
		if c.DataDir != n.DataDir || c.Name != n.Name || c.Client.Bind != n.ClientAddr() {
			t.Errorf("read %q %q %q, expected %q %q %q", c.DataDir, c.Name, c.Client.Bind, n.DataDir, n.Name, n.ClientAddr())
		}
		if slices.Contains(c.Gossip.Join, c.Gossip.Bind) || len(c.Gossip.Join) != 2 {
			t.Errorf("%s joins %v", n.Name, c.Gossip.Join)
		}
		for _, addr := range []string{c.Gossip.Bind, c.Peer.Bind, c.Client.Bind} {
			if seen[addr] {
				t.Errorf("%s is given twice", addr)
			}
			seen[addr] = true
		}
	}
}

func TestPortsThatAreTaken(t *testing.T) {
	// The preferred port must be in use during the test. If this listener fails, another
	// program uses the port, which is just as good.
	if l, err := net.Listen("tcp", Loopback(clientPort)); err == nil {
		defer l.Close()
	}
	n := newCluster(t, ClusterConfig{Dir: t.TempDir(), Nodes: 1}).Nodes[0]
	if n.Client == clientPort {
		t.Errorf("the node got port %d, which is taken", clientPort)
	}
	if !slices.ContainsFunc(n.Moved, func(s string) bool { return strings.HasPrefix(s, "client port 7960 is taken, using ") }) {
		t.Errorf("Moved is %v", n.Moved)
	}
}

func TestStatusWithoutAnyNode(t *testing.T) {
	cl := newCluster(t, ClusterConfig{Dir: t.TempDir(), Nodes: 2, AnyPorts: true})
	if _, err := cl.Status(t.Context(), "g"); err == nil {
		t.Error("a cluster that does not run has a status")
	}
	if !cl.Nodes[0].Ended() || cl.Nodes[0].Process() != nil {
		t.Error("a node that was not started runs")
	}
}

func TestOnlyAnOldDirectoryGivesVSRItsOwnTimeouts(t *testing.T) {
	run := func(dir string) (hasOwn bool) {
		r := &Run{Groups: []Group{{"g", "vsr"}}, keepsOldTiming: hasOldTiming(dir)}
		newCluster(t, ClusterConfig{Dir: dir, Nodes: 1, AnyPorts: true, BlocksOf: r.blocks})
		return strings.Contains(r.blocks(0), "suspect_after")
	}
	fresh, old := t.TempDir(), t.TempDir()
	newCluster(t, ClusterConfig{Dir: old, Nodes: 1, AnyPorts: true})
	for i := range 2 {
		if run(fresh) || !run(old) {
			t.Errorf("wrong timeouts in run %d", i+1)
		}
	}
}

func TestEachCutIsHealedByItself(t *testing.T) {
	cl := newCluster(t, ClusterConfig{Dir: t.TempDir(), Nodes: 3, AnyPorts: true, Faults: true})
	a, b, c := cl.Nodes[0], cl.Nodes[1], cl.Nodes[2]
	if err := cl.Cut(a, b); err != nil || cl.isCut(c) {
		t.Errorf("the third node counts as cut off, or: %v", err)
	}
	h := &cl.faultState
	if err := cl.Heal(a); err != nil || !cl.isCut(b) || !h.loses(a, b) || h.loses(a, c) {
		t.Errorf("after one of two nodes is healed: %v, or: %v", h.isolated, err)
	}
}
