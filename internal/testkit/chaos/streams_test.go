//go:build unix

package chaos

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/framework/streamnet"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// drivers has the driver of each engine, by the engine's name.
var drivers = map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}

// streams is a cluster whose nodes run in the test's process, without gossip. The state
// machines still run in plugin processes, and clients still connect over TCP. Links are cut
// inside engine.Streams, which both engines use.
type streams struct {
	cluster
	of map[*node]*localNode
}

type localNode struct {
	*inprocess.Member
	client net.Listener
	faults *streamnet.Faults
}

func startStreams(t *testing.T, engineName string) *streams {
	t.Helper()
	dir := keptDir(t)
	all, err := inprocess.New(dir, size)
	if err != nil {
		t.Fatal(err)
	}
	c := &streams{cluster: cluster{t: t}, of: map[*node]*localNode{}}
	for _, m := range all.Members {
		h := &localNode{Member: m, faults: streamnet.NewFaults()}
		if h.client, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
		m.Info.ClientAddr = h.client.Addr().String()
		n := newNode(t, m.Info.Name, m.Info.ClientAddr)
		c.nodes, c.of[n] = append(c.nodes, n), h
	}
	for _, n := range c.nodes {
		c.of[n].open(t, filepath.Join(dir, n.name))
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := all.Form(ctx); err != nil {
		t.Fatal(err)
	}
	for _, m := range all.Members {
		if err := m.Node.AwaitRegistered(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := all.Members[0].Node.Ensure(ctx, service.GroupSpec{Name: group, Engine: engineName, Machine: "plugin:kv", Replicas: size}); err != nil {
		t.Fatal(err)
	}
	c.settled()
	return c
}

// open starts the node's parts in the same order as an agent. When the test ends, they are
// closed in reverse order.
func (h *localNode) open(t *testing.T, dir string) {
	t.Helper()
	file, err := os.Create(dir + ".log")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	log := slog.New(slog.NewTextHandler(file, nil))
	host, err := plugins.New(plugins.Options{
		RunDir: filepath.Join(dir, "run"), Logger: log,
		Specs: []plugins.Spec{{Name: "kv", Path: binary, SHA256: binarySum, Args: []string{"plugin-serve", "kv"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = host.Close() })
	onCleanup := func(close func(context.Context) error) {
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			_ = close(ctx)
		})
	}
	onCleanup(h.Close)
	if err := h.Open(t.Context(), framework.NodeConfig{
		Engines: drivers, Members: h.List, Version: "test", Snapshots: replica.SnapshotPolicy{Entries: 1000}, Logger: log,
		Machines: func(group, machine string) (fsm.Factory, error) {
			return host.FactoryFor(strings.TrimPrefix(machine, "plugin:"), group)
		},
	}, h.faults); err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{Service: h.Node, Version: "test", Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(h.client) }()
	onCleanup(s.Close)
}

func (c *streams) cut(from, to *node) {
	c.of[from].faults.Cut(c.of[to].Info.ID, streamnet.ToNode)
	c.of[to].faults.Cut(c.of[from].Info.ID, streamnet.FromNode)
}

func (c *streams) heal() {
	for _, h := range c.of {
		h.faults.Clear()
	}
}

// TestCutStreams cuts links inside engine.Streams. So it needs no network namespaces.
func TestCutStreams(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startStreams(t, engine)
		cutAll(&c.cluster, c, engine, engine != "vsr")
	})
}
