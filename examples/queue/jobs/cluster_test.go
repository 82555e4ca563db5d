package jobs_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

var engines = map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}

func TestNoJobIsLostWithTheLeaderAndAWorker(t *testing.T) {
	for name := range engines {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { loseLeaderAndWorker(t, name) }) })
	}
}

func loseLeaderAndWorker(t *testing.T, engine string) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // far less than the timeout of the jobs
	defer cancel()
	c, g := startQueue(ctx, t, engine)
	const count = 10
	put := jobs.Command{Put: &jobs.Put{TimeoutMillis: 3_600_000}}

	// This worker takes the first job, and is never heard of again.
	node, doomed := c.Running()[0].Node, service.SessionID{1}
	first := send(ctx, t, g.Propose, put)
	check(t, node.OpenSession(ctx, "queue", doomed, service.SessionOptions{Timeout: 10 * time.Second}))
	_, err := node.Propose(ctx, "queue", service.Command{Data: []byte(take), Session: service.Session{ID: doomed, Seq: 1}})
	check(t, err)

	// This one is waiting when the leader goes.
	s, err := g.OpenSession(client.SessionOptions{Timeout: time.Minute})
	check(t, err)
	done := make(chan jobs.Job, count)
	go func() {
		defer close(done)
		for range count {
			j := send(ctx, t, s.Propose, jobs.Command{Take: &struct{}{}})
			done <- send(ctx, t, s.Propose, jobs.Command{Done: &jobs.Report{ID: j.ID, Attempt: j.Attempt}})
		}
	}()
	for status(ctx, t, g).Waiting == 0 {
	}
	for _, m := range c.Running() {
		if s, _ := m.Node.LocalStatus("queue"); s.Role == "leader" {
			defer c.Cut([]string{m.Info.Name}, []string{"n0", "n1", "n2", "client"})()
		}
	}

	attempts := map[uint64]uint8{first.ID: 2}
	for len(attempts) < count && !t.Failed() {
		attempts[send(ctx, t, g.Propose, put).ID] = 1
	}
	for j := range done {
		if j.State != jobs.Done || j.Attempt != attempts[j.ID] {
			t.Errorf("%+v", j)
		}
		delete(attempts, j.ID)
	}
	if s := status(ctx, t, g); len(attempts) != 0 || s.Jobs != 0 {
		t.Errorf("not done: %v; %+v", attempts, s)
	}
}

func startQueue(ctx context.Context, t *testing.T, engine string) (*noderig.Cluster, *client.Group) {
	c := noderig.New(t)
	var addresses []string
	for i := range 3 {
		m := c.Serve(framework.NodeConfig{
			Name: fmt.Sprint("n", i), Engines: engines, Machines: func(string, string) (fsm.Factory, error) { return factory, nil },
		}, server.Config{})
		addresses = append(addresses, m.Info.ClientAddr)
	}
	c.Form()
	_, err := c.Running()[0].Node.Ensure(ctx, service.GroupSpec{Name: "queue", Engine: engine, Machine: "plugin:queue", Replicas: 3})
	check(t, err)
	cl, err := client.New(client.Config{Addresses: addresses, Dial: c.Dial})
	check(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	return c, cl.Group("queue")
}

func send(ctx context.Context, t *testing.T, propose func(context.Context, []byte) (client.Result, error), c jobs.Command) (j jobs.Job) {
	command, _ := json.Marshal(c)
	if res, err := propose(ctx, command); err != nil || json.Unmarshal(res.Value, &j) != nil {
		t.Errorf("%s: %s, %v", command, res.Value, err)
	}
	return j
}

func status(ctx context.Context, t *testing.T, g *client.Group) (s jobs.Status) {
	a, err := g.Query(ctx, nil, client.ReadOptions{})
	check(t, err)
	check(t, json.Unmarshal(a.Value, &s))
	return s
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
