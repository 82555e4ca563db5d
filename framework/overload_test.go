package framework_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/server"
)

// fiftyASecond answers its queries one after another, as a plugin in Python does.
type fiftyASecond struct {
	fsm.Machine
	turn chan struct{}
}

func (m fiftyASecond) Query(context.Context, fsm.Query) ([]byte, error) {
	m.turn <- struct{}{}
	time.Sleep(20 * time.Millisecond)
	<-m.turn
	return nil, nil
}

// Deadlines, hang-ups and rejections travel between the leader and its callers on every path.
func TestSpikeCostsOnlyTheExcessRequests(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		machines := func(_, _ string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				return fiftyASecond{planted.New(planted.Slow), make(chan struct{}, 1)}, nil
			}, nil
		}
		var nodes []*rigNode
		for _, name := range []string{"a", "b", "c"} {
			m := r.cluster.Serve(NodeConfig{Name: name, DataDir: t.TempDir(), Engines: map[string]engine.Driver{"raft": driver}, Machines: machines}, server.Config{})
			nodes = append(nodes, &rigNode{Node: m.Node, member: m, name: name, id: m.Info.ID})
		}
		r.cluster.Form()
		r.create(nodes[0], "slow", 3)
		r.propose(nodes[0], "slow", "0s")
		time.Sleep(5 * time.Second)
		leader, followers, _ := hosts(t, r, nodes, "slow")
		c, err := client.New(client.Config{Addresses: []string{leader.member.Info.ClientAddr}, Dial: r.cluster.Dial})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		command := []byte("20ms")
		for name, send := range map[string]func(context.Context) (any, error){
			"commands on a stream": func(ctx context.Context) (any, error) { return c.Group("slow").ProposeWithoutSession(ctx, command) },
			"forwarded commands": func(ctx context.Context) (any, error) {
				return followers[0].Propose(ctx, "slow", service.Command{Data: command})
			},
			"forwarded queries": func(ctx context.Context) (any, error) {
				return followers[0].Query(ctx, "slow", service.ReadQuery{Consistency: service.FromLeader})
			},
		} {
			for _, hangUp := range []bool{false, true} {
				offer(send, 150, hangUp)
				successes := offer(send, 150, hangUp)
				s, err := leader.GroupStatus(r.ctx(time.Minute), "slow")
				if !slices.ContainsFunc(s.Health.Problems, func(p service.Problem) bool { return p.Name == "overloaded" }) {
					t.Errorf("%s: the problems are %v, %v", name, s.Problems, err)
				}
				if own, _ := leader.LocalStatus("slow"); own.Leader != leader.id || health.Unready(&own) != nil {
					t.Errorf("%s: the leader is %s; not ready: %v", name, own.Leader, health.Unready(&own))
				}
				least := int64(45)
				if hangUp { // a retry looks like a caller with all its time ahead, and the client's jitter decides how many do
					least = 35
				}
				if n := successes(); n < least {
					t.Errorf("%s, hanging up %t: %d of 50 a second succeed", name, hangUp, n)
				}
				time.Sleep(6 * time.Second)
			}
		}
	})
}

func TestReplicaCatchesUpAtFullCapacity_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.tune = func(c *NodeConfig) {
			c.Machines = func(_, _ string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return planted.New(planted.Slow), nil }, nil
			}
		}
		nodes := r.form(3)
		r.create(nodes[0], "slow", 3)
		r.propose(nodes[0], "slow", "0s")
		time.Sleep(5 * time.Second)
		leader, followers, _ := hosts(t, r, nodes, "slow")
		var callers sync.WaitGroup
		var served atomic.Int64
		ctx, stop := context.WithCancel(t.Context())
		defer callers.Wait()
		defer stop()
		for range 16 {
			callers.Go(func() {
				for ctx.Err() == nil {
					if _, err := leader.Propose(ctx, "slow", service.Command{Data: []byte("50ms")}); err != nil && ctx.Err() == nil {
						t.Error(err)
						return
					}
					served.Add(1)
				}
			})
		}
		r.stop(followers[0].name)
		time.Sleep(5 * time.Second)
		r.start(followers[0].name)
		time.Sleep(40 * time.Second)
		for _, s := range r.status(leader, "slow").Replicas {
			if s.Condition != service.Fit {
				t.Errorf("%s is %s, by %v", s.Name, s.Condition, s.CatchUp)
			}
		}
		served.Store(0)
		if time.Sleep(5 * time.Second); served.Load() < 90 {
			t.Errorf("afterwards %d of 100 commands are served", served.Load())
		}
	})
}

// offer sends requests for three seconds, and gives each up after one. The result waits for the successes per second.
func offer(send func(context.Context) (any, error), perSecond int, hangUp bool) func() int64 {
	const seconds = 3
	var callers sync.WaitGroup
	var successes atomic.Int64
	for range seconds * perSecond {
		callers.Go(func() {
			timeout := time.Second
			if hangUp {
				timeout = time.Minute
			}
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			time.AfterFunc(time.Second, cancel)
			if _, err := send(ctx); err == nil {
				successes.Add(1)
			}
		})
		time.Sleep(time.Second / time.Duration(perSecond))
	}
	return func() int64 { callers.Wait(); return successes.Load() / seconds }
}
