package client_test

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// desks is three real nodes in a bubble, with the group "desk".
type desks struct {
	*noderig.Cluster
	t *testing.T
}

var deskNodes = []string{"n1", "n2", "n3"}

func onBothEngines(t *testing.T, test func(*testing.T, *desks)) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) { atDesks(t, name, test) })
	}
}

func atDesks(t *testing.T, engineName string, test func(*testing.T, *desks)) {
	synctest.Test(t, func(t *testing.T) {
		d := &desks{noderig.New(t), t}
		for _, name := range deskNodes {
			d.start(name)
		}
		d.Form()
		if _, err := d.Running()[0].Node.Ensure(t.Context(), service.GroupSpec{Name: "desk", Engine: engineName, Machine: "builtin:desk", Replicas: 3}); err != nil {
			t.Fatal(err)
		}
		eventually.NoError(t, "the group has callers", func() error {
			return d.Running()[0].Node.OpenSession(t.Context(), "desk", service.SessionID{1}, service.SessionOptions{Timeout: service.SessionTimeoutMax})
		})
		test(t, d)
	})
}

func (d *desks) start(name string) {
	d.Serve(framework.NodeConfig{
		Name: name, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}, SystemEngine: "vsr",
		Machines: func(string, string) (fsm.Factory, error) { return desk.New, nil },
	}, server.Config{})
}

func (d *desks) client() (*client.Client, *client.Group) {
	cfg := client.Config{Dial: d.Dial}
	for _, m := range d.Running() {
		cfg.Addresses = append(cfg.Addresses, m.Info.ClientAddr)
	}
	c, err := client.New(cfg)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { _ = c.Close() })
	return c, c.Group("desk")
}

func (d *desks) leader() (leader *inprocess.Member) {
	eventually.True(d.t, "a leader", func() bool {
		return slices.ContainsFunc(d.Running(), func(m *inprocess.Member) bool {
			s, err := m.Node.LocalStatus("desk")
			leader = m
			return err == nil && s.Role == "leader"
		})
	})
	return leader
}

// isolate cuts a node off from the others and from the clients.
func (d *desks) isolate(name string) (heal func()) {
	return d.Cut([]string{name}, append(slices.DeleteFunc(slices.Clone(deskNodes), func(n string) bool { return n == name }), "client"))
}

// state asks the nodes directly, so it works while the clients are cut off.
func (d *desks) state() (s desk.State) {
	eventually.NoError(d.t, "a read", func() error {
		a, err := d.Running()[0].Node.Query(d.t.Context(), "desk", service.ReadQuery{})
		if err != nil {
			return err
		}
		return json.Unmarshal(a.Value, &s)
	})
	return s
}

func (d *desks) awaitWaiting(n int) {
	d.t.Helper()
	eventually.True(d.t, "the number of waiting calls", func() bool { s := d.state(); return s.Waiting.Len() == n })
}

type proposer interface {
	Propose(context.Context, []byte) (client.Result, error)
}

func (d *desks) do(p proposer, command string) client.Result {
	d.t.Helper()
	r, err := p.Propose(d.t.Context(), desk.Command(command))
	if err != nil {
		d.t.Fatalf("%s: %v", command, err)
	}
	return r
}

type outcome struct {
	client.Result
	err error
}

// wait begins a call.
func (d *desks) wait(ctx context.Context, p proposer) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		r, err := p.Propose(ctx, desk.Command("wait"))
		done <- outcome{r, err}
	}()
	return done
}
