package limits

import (
	"context"
	"net"
	"strconv"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

// node is a real node in a bubble, with the group "kv".
type node struct {
	*port
	*framework.Node
	disk *memfs.FS
}

func startNode(r *row, machine func() fsm.Machine) *node { return startNodeWith(r, machine, 0) }

func startNodeWith(r *row, machine func() fsm.Machine, budgetBytes int) *node {
	rig, disk := noderig.New(r.T), memfs.New()
	m := rig.Serve(framework.NodeConfig{
		Name: "n1", FS: disk, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return machine(), nil }, nil
		},
	}, server.Config{AdminToken: adminToken, BudgetBytes: budgetBytes})
	rig.Form()
	_, err := m.Node.Ensure(r.Context(), service.GroupSpec{Name: "kv", Engine: "vsr", Replicas: 1})
	r.works("create the group", err)
	n := &node{port: newPort(r.T, m.Info.ClientAddr, rig.Dial), Node: m.Node, disk: disk}
	r.works("the first command", patiently(func() error {
		_, err := n.http("POST", "/v1/groups/kv/propose", kv.Put("first", nil, 0))
		return err
	}))
	return n
}

func newKV() fsm.Machine { return kv.New() }

// talker is a machine whose commands and queries are numbers. It answers with that many bytes.
type talker struct{ fsm.Machine }

func newTalker() fsm.Machine { return talker{kv.New()} }

func (talker) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		n, _ := strconv.Atoi(string(e.Data))
		results[i].Value = make([]byte, n)
	}
	return nil
}

func (talker) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	n, err := strconv.Atoi(string(q.Data))
	return make([]byte, n), err
}

// portKeys is the path of the keys of startPort's group.
const portKeys = "/v1/groups/" + servertest.GroupName + "/kv"

// startPort starts a real client port in a bubble. The node behind it can be made to hang. The
// network has no delay.
func startPort(r *row, c server.Config) (*port, *servertest.Cluster) {
	cluster := servertest.New(r.T, 1)
	return startPortOf(r, c, cluster.Node(0)), cluster
}

func startPortOf(r *row, c server.Config, n *servertest.Node) *port {
	network := memnet.New(1)
	c.Service, c.AdminToken = n, adminToken
	s, err := server.New(c)
	r.works("make the server", err)
	l, err := network.Listen("node:7960")
	r.works("listen", err)
	go func() { _ = s.Serve(l) }()
	r.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		r.works("close the server", s.Close(ctx))
	})
	return newPort(r.T, "node:7960", func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Dialer("client")(ctx, addr)
	})
}
