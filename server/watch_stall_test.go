package server_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// hangingKV is a machine whose commands wait for a disk of its own.
type hangingKV struct {
	*kv.Machine
	disk *engine.DiskFaults
}

func (m hangingKV) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	_ = m.disk.Sync() // it is only slow
	return m.Machine.Apply(ctx, b, results)
}

// A hangingNode has the disks of its engines and of its machine.
type hangingNode struct {
	*inprocess.Member
	log, machine *engine.DiskFaults
}

// formHanging starts three nodes with the group "kv".
func formHanging(r *keyRig, driver engine.Driver) (leader, follower, other hangingNode) {
	var nodes []hangingNode
	for _, name := range []string{"n1", "n2", "n3"} {
		n := hangingNode{log: engine.NewDiskFaults(), machine: engine.NewDiskFaults()}
		n.Member = r.Serve(framework.NodeConfig{
			Name: name, Engines: map[string]engine.Driver{"raft": driver}, DiskFaults: n.log,
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return hangingKV{kv.New(), n.machine}, nil }, nil
			},
		}, server.Config{Version: "test"})
		nodes = append(nodes, n)
	}
	r.Form()
	if _, err := nodes[0].Node.Ensure(r.t.Context(), service.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 3}); err != nil {
		r.t.Fatal(err)
	}
	eventually.True(r.t, "a leader", func() bool {
		nodes = append(nodes[1:], nodes[0])
		s, _ := nodes[0].Node.LocalStatus("kv")
		return s.Role == engine.RoleLeader.String()
	})
	return nodes[0], nodes[1], nodes[2]
}

// TestStreamsLeaveAStalledReplica_extended: the client reaches only the node that hangs, so that node must go on elsewhere.
func TestStreamsLeaveAStalledReplica_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		for _, hangs := range []string{"machine", "log", "leader"} {
			t.Run(name+"/"+hangs, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := &keyRig{Cluster: noderig.New(t), t: t}
					leader, n, other := formHanging(r, driver)
					disks := []*engine.DiskFaults{n.log}
					switch hangs {
					case "machine":
						disks[0] = n.machine
					case "leader":
						n, disks = leader, []*engine.DiskFaults{leader.log, leader.machine}
					}
					set := func(f engine.DiskFault) {
						for _, d := range disks {
							d.Set(f)
						}
					}
					defer set(engine.DiskFault{})
					r.kv = r.through(other.Info.ClientAddr)
					g, reads := r.groupThrough(n.Info.ClientAddr), r.through(n.Info.ClientAddr)
					if hangs == "leader" { // on raft it refuses linearizable reads, so KV.Watch needs another node
						reads = r.kv
					}
					expect := followInEachWay(t, g, reads, r.put("other", nil, 0))
					time.Sleep(10 * time.Second) // the group rests

					set(engine.DiskFault{Slow: time.Hour})
					first := r.put("k", []byte("0"), 0)
					time.Sleep(10 * time.Second)
					expect(first)
					for i := range 3 { // now each change comes at once, also after the replica has recovered
						if i == 2 {
							set(engine.DiskFault{})
						}
						expect(r.put("k", fmt.Append(nil, i+1), 0))
					}
				})
			})
		}
	}
}

// followInEachWay follows the key "k". The result checks that a command is the next that each way yields.
func followInEachWay(t *testing.T, g *client.Group, reads client.KV, after client.Token) (expect func(client.Token)) {
	ctx := t.Context()
	prefix := watchFromNow(t, g.KV(), false)
	key := inBackground(t, reads.Watch(ctx, "k"), func(e client.Event) bool { return !e.Found })
	tail := inBackground(t, g.Tail(ctx, after.Number+1), nil)
	events := inBackground(t, g.Events(ctx, "k", client.EventOptions{AfterCommand: after}), nil)
	return func(want client.Token) {
		t.Helper()
		event, _ := service.ParseEventPosition(events().Position)
		got := [...]uint64{prefix().Item.Revision, key().Item.Revision, tail().Number, event.Number}
		if n := want.Number; got != [...]uint64{n, n, n, n} {
			t.Fatalf("the watches, the tail and the events have got %v in place of %d", got, n)
		}
	}
}
