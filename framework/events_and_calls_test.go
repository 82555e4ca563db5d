package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// durableDesk outlives its node. So a replica that starts again lacks the earlier events and calls.
type durableDesk struct {
	fsm.Machine
	host  []byte
	delay atomic.Int64 // of each batch, a time.Duration
	dies  atomic.Bool  // at the next batch
}

func (m *durableDesk) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Capabilities.Durable, o.Host = true, m.host
	return o, err
}

func (m *durableDesk) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if m.dies.Swap(false) {
		return fsm.ErrLost
	}
	if d := time.Duration(m.delay.Load()); d > 0 {
		notify.Sleep(ctx, d)
	}
	m.host = bytes.Clone(b.Host)
	return m.Machine.Apply(ctx, b, results)
}

func (m *durableDesk) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	m.host = bytes.Clone(info.Host)
	return m.Machine.Restore(ctx, info, r)
}

// deskRig has four nodes in virtual time. The group "desk" is on the first three, and has deskSession.
type deskRig struct {
	*noderig.Cluster
	t        *testing.T
	nodes    map[string]*inprocess.Member
	machines map[string]*durableDesk
	disks    map[string]*engine.DiskFaults
	seq      uint64
}

var (
	deskNodes   = []string{"n1", "n2", "n3", "n4"}
	deskSession = service.SessionID{1}
)

func atTheDesk(t *testing.T, engines []string, test func(*testing.T, *deskRig)) {
	for _, name := range engines {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &deskRig{Cluster: noderig.New(t), t: t, nodes: map[string]*inprocess.Member{}, machines: map[string]*durableDesk{}, disks: map[string]*engine.DiskFaults{}}
				var ids []engine.NodeID
				for _, node := range deskNodes {
					m, _ := desk.New(t.Context())
					r.machines[node], r.disks[node] = &durableDesk{Machine: m}, engine.NewDiskFaults()
					r.start(node)
					ids = append(ids, r.nodes[node].Info.ID)
				}
				r.Form()
				eventually.NoError(t, "the group is created", func() error {
					_, err := r.node("n4").CreateGroup(t.Context(), service.GroupSpec{Name: "desk", Engine: name, Nodes: ids[:3]})
					return err
				})
				eventually.NoError(t, "a session is opened", func() error {
					return r.node("n4").OpenSession(r.soon(), "desk", deskSession, service.SessionOptions{Timeout: time.Hour})
				})
				test(t, r)
			})
		})
	}
}

func (r *deskRig) start(name string) {
	machine := r.machines[name]
	m, err := r.Start(r.t.Context(), framework.NodeConfig{
		Name: name, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}, SystemEngine: "vsr", DiskFaults: r.disks[name],
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return machine, nil }, nil
		},
	}, streamnet.NewFaults())
	if err != nil {
		r.t.Fatal(err)
	}
	r.nodes[name] = m
}

func (r *deskRig) restart(name string) {
	time.Sleep(time.Second) // until it has executed all commands
	r.Stop(r.nodes[name])
	r.start(name)
	eventually.NoError(r.t, name+" serves again", func() error {
		if _, err := r.node(name).LocalStatus("desk"); err != nil {
			return err
		}
		_, err := r.node(name).Query(r.soon(), "desk", service.ReadQuery{})
		return err
	})
	time.Sleep(5 * time.Second) // until the others know that
}

func (r *deskRig) node(name string) *framework.Node { return r.nodes[name].Node }

func (r *deskRig) soon() context.Context {
	ctx, cancel := context.WithTimeout(r.t.Context(), 3*time.Second)
	r.t.Cleanup(cancel)
	return ctx
}

func (r *deskRig) say(command string) (t service.Token) {
	r.seq++
	eventually.NoError(r.t, command, func() error {
		got, err := r.node("n4").Propose(r.soon(), "desk", service.Command{Data: desk.Command(command), Session: service.Session{ID: deskSession, Seq: r.seq}})
		t = got.Token
		return err
	})
	return t
}

func deskCalls(calls ...service.Token) service.Calls {
	c := service.Calls{Session: deskSession}
	for _, call := range calls {
		c.Numbers = append(c.Numbers, call.Number)
	}
	return c
}

func TestTalkingThroughANodeWithoutAReplica(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		n, first, second := r.node("n4"), r.say("wait"), r.say("wait")
		q := service.EventQuery{Topic: "a", After: service.AfterCommand(first)}
		if page, err := n.NextEvents(r.soon(), "desk", q); err != nil || len(page.Events) > 0 || page.Position.Number != second.Number {
			t.Errorf("no event: %+v, %v", page, err)
		}
		left, leave := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, leave)
		if ends, err := n.AwaitCalls(left, "desk", deskCalls(first)); err != nil || len(ends) > 0 {
			t.Errorf("no answer: %+v, %v", ends, err)
		}
		r.say("emit a one")
		r.say("answer yes")
		if page, err := n.NextEvents(r.soon(), "desk", q); err != nil || len(page.Events) != 1 || string(page.Events[0].Data) != `"one"` {
			t.Errorf("an event: %+v, %v", page, err)
		}
		if ends, err := n.AwaitCalls(r.soon(), "desk", deskCalls(first, second)); err != nil || len(ends) != 1 || string(ends[0].Value) != `"yes"` {
			t.Errorf("an answer: %+v, %v", ends, err)
		}
		if end, err := n.GiveUp(r.soon(), "desk", deskCalls(second)); err != nil || end.How != service.GivenUp {
			t.Errorf("giving up: %+v, %v", end, err)
		}
		if err := n.KeepAlive(r.soon(), "desk", service.SessionID{2}, 0); !errors.Is(err, engine.ErrSessionExpired) {
			t.Errorf("an unknown session: %v", err)
		}
	})
}

func TestAnswerThatIsReadyPassesThoseWhoWait_extended(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		n, first, second := r.node("n4"), deskCalls(r.say("wait")), deskCalls(r.say("wait"))
		ctx, leave := context.WithCancel(t.Context())
		var waiters sync.WaitGroup
		defer waiters.Wait()
		defer leave()
		for range 2048 {
			waiters.Go(func() { _, _ = n.AwaitCalls(ctx, "desk", second) })
		}
		synctest.Wait()
		if _, err := n.AwaitCalls(r.soon(), "desk", first); !errors.Is(err, engine.ErrBusy) {
			t.Fatalf("one more wait: %v", err)
		}
		first.NoWait = true
		if ends, err := n.AwaitCalls(ctx, "desk", first); err != nil || len(ends) > 0 {
			t.Errorf("before the answer: %+v, %v", ends, err)
		}
		r.say("answer yes")
		eventually.True(t, "the answer gets through", func() bool {
			ends, _ := n.AwaitCalls(ctx, "desk", first)
			return len(ends) == 1
		})
	})
}

func TestAnotherReplicaKnowsBetter(t *testing.T) {
	atTheDesk(t, []string{"vsr"}, func(t *testing.T, r *deskRig) {
		answered, older := r.say("wait"), r.say("wait")
		r.say("emit a one")
		r.say("answer yes")
		q := service.EventQuery{Topic: "a", After: service.AfterCommand(older)}
		r.restart("n1")
		newer := r.say("wait")
		r.restart("n2")
		for _, name := range deskNodes {
			if page, err := r.node(name).NextEvents(r.soon(), "desk", q); err != nil || len(page.Events) != 1 {
				t.Errorf("%s: %+v, %v", name, page, err)
			}
			if ends, err := r.node(name).AwaitCalls(r.soon(), "desk", deskCalls(answered)); err != nil || len(ends) != 1 || ends[0].How != service.Answered {
				t.Errorf("%s: %+v, %v", name, ends, err)
			}
		}
		r.restart("n3") // now only n1 knows a call, the newer one
		for _, name := range deskNodes {
			if _, err := r.node(name).NextEvents(r.soon(), "desk", q); !errors.Is(err, engine.ErrCompacted) {
				t.Errorf("%s, an event that all lack: %v", name, err)
			}
			ends, err := r.node(name).AwaitCalls(r.soon(), "desk", deskCalls(older, newer))
			if err != nil || len(ends) != 1 || ends[0].Number != older.Number || ends[0].How != service.Unknown {
				t.Errorf("%s, one call that all lack: %+v, %v", name, ends, err)
			}
		}
	})
}

func TestPassedOnWaitsLeaveRoomForOthers_extended(t *testing.T) {
	atTheDesk(t, []string{"vsr"}, func(t *testing.T, r *deskRig) {
		n, q := r.node("n4"), service.EventQuery{Topic: "a", After: service.AfterCommand(r.say(""))}
		var waits sync.WaitGroup
		for range 2048 {
			waits.Go(func() {
				if page, err := n.NextEvents(t.Context(), "desk", q); err != nil || len(page.Events) != 1 {
					t.Errorf("%+v, %v", page, err)
				}
			})
		}
		synctest.Wait()
		if _, err := n.NextEvents(r.soon(), "desk", q); !errors.Is(err, engine.ErrBusy) {
			t.Errorf("one more: %v", err)
		}
		other, call := q, deskCalls(r.say("wait"))
		other.Client, call.Client = "another", "another"
		if _, err := n.NextEvents(r.soon(), "desk", other); err != nil {
			t.Errorf("another client's events: %v", err)
		}
		if _, err := n.AwaitCalls(r.soon(), "desk", call); err != nil {
			t.Errorf("another client's call: %v", err)
		}
		if err := n.KeepAlive(r.soon(), "desk", deskSession, 0); err != nil {
			t.Error(err)
		}
		r.say("emit a one")
		waits.Wait()
		if _, err := n.NextEvents(r.soon(), "desk", q); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}

func TestLeaderThatIsCutOffConfirmsNoKeepAlive(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		leader := -1
		eventually.True(t, "a node leads", func() bool {
			leader = slices.IndexFunc(deskNodes, func(name string) bool { return r.node(name).AwaitLeading(r.soon(), "desk", 1<<62) != 0 })
			return leader >= 0
		})
		old := r.node(deskNodes[leader])
		if err := old.KeepAlive(r.soon(), "desk", deskSession, 0); err != nil {
			t.Fatal(err)
		}
		defer r.Cut(deskNodes[leader:leader+1], slices.Delete(slices.Clone(deskNodes), leader, leader+1))()
		for range 3 { // at first it still thinks that it leads
			if err := old.KeepAlive(r.soon(), "desk", deskSession, 0); err == nil || errors.Is(err, engine.ErrSessionExpired) {
				t.Errorf("without a quorum: %v", err)
			}
		}
		eventually.NoError(t, "the next leader keeps the session", func() error { return r.node("n4").KeepAlive(r.soon(), "desk", deskSession, 0) })
	})
}
