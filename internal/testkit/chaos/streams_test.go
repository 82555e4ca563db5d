//go:build unix

package chaos

import (
	"context"
	"fmt"
	"log/slog"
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
	of map[*node]*inprocess.Member
}

func startStreams(t *testing.T, engineName string) *streams {
	t.Helper()
	dir := keptDir(t)
	all := inprocess.New(inprocess.Config{Dir: dir})
	c := &streams{cluster: cluster{t: t}, of: map[*node]*inprocess.Member{}}
	for i := range size {
		m := startLocal(t, all, dir, fmt.Sprint("n", i+1))
		n := newNode(t, m.Info.Name, m.Info.ClientAddr)
		c.nodes, c.of[n] = append(c.nodes, n), m
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := all.Form(ctx); err != nil {
		t.Fatal(err)
	}
	for _, m := range all.Running() {
		if err := m.Node.AwaitRegistered(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := all.Running()[0].Node.Ensure(ctx, service.GroupSpec{Name: group, Engine: engineName, Machine: "plugin:kv", Replicas: size}); err != nil {
		t.Fatal(err)
	}
	c.settled()
	return c
}

// startLocal starts the node's parts in the same order as an agent. When the test ends, they are
// closed in reverse order.
func startLocal(t *testing.T, all *inprocess.Cluster, dir, name string) *inprocess.Member {
	t.Helper()
	dir = filepath.Join(dir, name)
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
	port, err := all.Listen(name)
	if err != nil {
		t.Fatal(err)
	}
	m, err := all.Start(t.Context(), framework.NodeConfig{
		Name: name, ClientAddr: port.Addr().String(),
		Engines: drivers, Version: "test", Snapshots: replica.SnapshotPolicy{Entries: 1000}, Logger: log,
		Machines: func(group, machine string) (fsm.Factory, error) {
			return host.FactoryFor(strings.TrimPrefix(machine, "plugin:"), group)
		},
	}, streamnet.NewFaults())
	if err != nil {
		t.Fatal(err)
	}
	onCleanup(m.Close)
	s, err := server.New(server.Config{Service: m.Node, Version: "test", Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(port) }()
	onCleanup(s.Close)
	return m
}

func (c *streams) cut(from, to *node) {
	c.of[from].Faults.Cut(c.of[to].Info.ID, streamnet.ToNode)
	c.of[to].Faults.Cut(c.of[from].Info.ID, streamnet.FromNode)
}

func (c *streams) heal() {
	for _, h := range c.of {
		h.Faults.Clear()
	}
}

// TestCutStreams cuts links inside engine.Streams. So it needs no network namespaces.
func TestCutStreams(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startStreams(t, engine)
		cutAll(&c.cluster, c, engine, engine != "vsr")
	})
}
