package limits

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/diarchy/diarchy/raftengine"
)

const whyCatalogue = "so many do not fit on one computer, and the catalogue alone decides"

var clusterCases = map[string]limitCase{
	"nodes": {why: whyCatalogue, bubble: func(r *row) {
		tryCount(r, newCatalogue(r, 0), 0, register)
	}},
	"groups": {why: whyCatalogue, bubble: func(r *row) {
		tryCount(r, newCatalogue(r, 1), 1, func(i int) catalogue.Command { return create(i, 1) })
	}},
	"replicas of a group": {why: whyCatalogue,
		bubble: func(r *row) {
			c := newCatalogue(r, r.n+1)
			r.edge("the catalogue", func(n int) error { return apply(r, c, create(n, n))[0] })
		},
		agent: func(r *row, a *agent) {
			r.refused("far past the limit", a.create("g", func(g *pb.GroupSpec) { g.Replicas = 1 << 40 }))
		},
	},
	"members of a group on `raft`, with added learners": {why: "so many do not fit on one computer, and the engine alone decides", bubble: func(r *row) {
		group := enginerig.NewGroup(r.T, testnet.InMemory(memnet.Quality{}), 0)
		id := func(i int) engine.NodeID { return engine.NodeID(uuid(i).String()) }
		n := enginerig.NewReplica[engine.Engine](&group, id(0), []engine.Member{{ID: id(0)}})
		n.Config.Dir = r.TempDir()
		n.New = func(c engine.Config) (engine.Engine, error) { return raftengine.New(r.Context(), c) }
		n.Start()
		defer n.Stop()
		eventually.True(r.T, "it leads", func() bool { return enginerig.Leads(n.E, enginerig.Within) })
		add := func(i int) error {
			return n.E.Change(r.Context(), engine.Change{Op: engine.AddLearner, Node: id(i)}, 0)
		}
		for i := 1; i < r.n; i++ {
			r.works("within the limit", add(i))
		}
		r.refused("past the limit", add(r.n))
	}},
	"the name of a group, a node, a zone or an access": {why: "a node and its zone are named in the catalogue",
		bubble: func(r *row) {
			c := newCatalogue(r, 0)
			r.edge("a node", func(n int) error {
				command := register(0)
				command.Node.Name = strings.Repeat("n", n)
				return apply(r, c, command)[0]
			})
			r.edge("a zone", func(n int) error {
				command := register(1)
				command.Node.Zone = strings.Repeat("z", n)
				return apply(r, c, command)[0]
			})
		},
		agent: func(r *row, a *agent) {
			r.edge("a group", func(n int) error { return a.create(strings.Repeat("g", n), nil) }, 1000)
			tryAccess(r, a, func(n int, g *pb.Access) { g.Name = strings.Repeat("a", n) })
		},
	},
	"the highest `limits.command_bytes`, `limits.result_bytes` and `limits.session_result_bytes`": {agent: func(r *row, a *agent) {
		trySetting(r, a, "command_bytes", func(n int64) *pb.Limits { return &pb.Limits{CommandBytes: n} })
		trySetting(r, a, "result_bytes", func(n int64) *pb.Limits { return &pb.Limits{ResultBytes: n} })
		trySetting(r, a, "session_result_bytes", func(n int64) *pb.Limits { return &pb.Limits{SessionResultBytes: n} })
	}},
	"the highest `limits.sessions`": {agent: func(r *row, a *agent) {
		trySetting(r, a, "sessions", func(n int64) *pb.Limits { return &pb.Limits{Sessions: n} })
	}},
	"the highest `limits.session_window`": {agent: func(r *row, a *agent) {
		trySetting(r, a, "session_window", func(n int64) *pb.Limits { return &pb.Limits{SessionWindow: n} })
	}},
	"tokens and certificates with access rules": {why: "a node takes long for so many changes, and the catalogue alone decides", bubble: func(r *row) {
		tryCount(r, newCatalogue(r, 0), 0, func(i int) catalogue.Command {
			name, rules := fmt.Sprint("a", i), []service.AccessRule{{Right: service.MayRead, Groups: "kv"}}
			return catalogue.Command{Op: catalogue.OpGrant, Grant: &service.Grant{Name: name, Certificate: name, Rules: rules}}
		})
	}},
	"rules of one of them": {agent: func(r *row, a *agent) {
		tryAccess(r, a, func(n int, g *pb.Access) { g.Rules = slices.Repeat(g.Rules, n) })
	}},
	"the beginning of keys in a rule": {agent: func(r *row, a *agent) {
		tryAccess(r, a, func(n int, g *pb.Access) { g.Rules[0].Keys = strings.Repeat("k", n) })
	}},
	"the name of a certificate": {agent: func(r *row, a *agent) {
		tryAccess(r, a, func(n int, g *pb.Access) { g.Certificate = strings.Repeat("c", n) })
	}},
}

func trySetting(r *row, a *agent, name string, limits func(n int64) *pb.Limits) {
	r.edge(name, func(n int) error {
		return a.create(fmt.Sprint(name, n), func(g *pb.GroupSpec) { g.Limits = limits(int64(n)) })
	}, 1000)
}

func tryAccess(r *row, a *agent, change func(n int, g *pb.Access)) {
	eventually.NoError(r, "the first access", func() error { return a.setAccess(func(g *pb.Access) { g.Name = "first" }) })
	r.edge("an access", func(n int) error { return a.setAccess(func(g *pb.Access) { change(n, g) }) }, 500)
}

// setAccess adds an access that may read the group "kv", with changes.
func (a *agent) setAccess(change func(*pb.Access)) error {
	request := &pb.SetAccessRequest{Access: &pb.Access{Name: "a", Rules: []*pb.AccessRule{{Right: "read", Groups: "kv"}}}}
	if change(request.Access); request.Access.Certificate == "" {
		hash := sha256.Sum256([]byte(request.Access.Name))
		request.TokenSha256 = hash[:]
	}
	return patiently(func() error { return fromGRPC(errorOf(a.grpc().SetAccess(a.t.Context(), request))) })
}

func uuid(i int) (id engine.UUID) {
	binary.BigEndian.PutUint64(id[:], uint64(i)+1)
	return id
}

func register(i int) catalogue.Command {
	node := &catalogue.Node{ID: engine.NodeID(uuid(i).String()), Name: fmt.Sprint("n", i)}
	return catalogue.Command{Op: catalogue.OpRegister, Node: node, Level: level.Max}
}

// create returns the command for a group on the first nodes.
func create(i, replicas int) catalogue.Command {
	c := catalogue.Command{Op: catalogue.OpCreate, ID: uuid(1<<20 + i), Spec: &service.GroupSpec{Name: fmt.Sprint("g", i), Replicas: replicas}}
	for i := range replicas {
		c.Nodes = append(c.Nodes, register(i).Node.ID)
	}
	return c
}

// newCatalogue returns a catalogue with the group "system" and some nodes.
func newCatalogue(r *row, nodes int) *catalogue.Machine {
	c, first := catalogue.New(nil), create(0, 1)
	first.Op, first.ID, first.Cluster, first.Level, first.Spec.Name = catalogue.OpInit, uuid(1<<30), uuid(0), level.Max, service.SystemGroup
	r.works("init", apply(r, c, first)[0])
	for i := range nodes {
		r.works("register", apply(r, c, register(i))[0])
	}
	return c
}

func apply(r *row, c *catalogue.Machine, commands ...catalogue.Command) (errs []error) {
	var b fsm.Batch
	for _, command := range commands {
		b.Entries = append(b.Entries, fsm.Entry{Data: command.Encode()})
	}
	results := make([]fsm.Result, len(commands))
	r.works("apply", c.Apply(r.Context(), b, results))
	for _, result := range results {
		errs = append(errs, catalogue.ReadAnswer(service.Receipt{Value: result.Value, Err: result.Err}, nil))
	}
	return errs
}

// tryCount tries to add twice as many as the limit to a catalogue that has some.
func tryCount(r *row, c *catalogue.Machine, have int, command func(i int) catalogue.Command) {
	commands := make([]catalogue.Command, 2*r.n)
	for i := range commands {
		commands[i] = command(i)
	}
	for i, err := range apply(r, c, commands...) {
		if have+i < r.n {
			r.works("within the limit", err)
		} else if r.refused("past the limit", err); r.Failed() {
			return
		}
	}
}
