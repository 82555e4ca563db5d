package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
)

// largeState loads for longer than a leader and then the CLI wait for progress. Each node has its own build, so that a
// new replica gets a snapshot.
type largeState struct {
	fsm.Machine
	build string
}

func (m largeState) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Process = &fsm.Process{SHA256: m.build}
	return o, err
}

func (m largeState) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	notify.Sleep(ctx, 3*defaultTimeout)
	return m.Machine.Restore(ctx, info, r)
}

func TestMovesAreAwaitedWhileTheyAdvance_extended(t *testing.T) {
	for _, engineName := range []string{"raft", "vsr"} {
		synctest.Test(t, func(t *testing.T) {
			c := noderig.New(t)
			var nodes []*inprocess.Member
			for _, name := range []string{"n1", "n2", "n3"} {
				machines := func(string, string) (fsm.Factory, error) {
					return func(context.Context) (fsm.Machine, error) { return largeState{kv.New(), name}, nil }, nil
				}
				nodes = append(nodes, c.Serve(framework.NodeConfig{Name: name, Engines: engines, Machines: machines}, server.Config{}))
			}
			c.Form()
			spec := service.GroupSpec{Name: "g", Engine: engineName, Machine: "builtin:kv", Replicas: 1, Nodes: []engine.NodeID{nodes[1].Info.ID}}
			if _, err := nodes[0].Node.Ensure(t.Context(), spec); err != nil {
				t.Fatal(err)
			}
			expect := func(command, want string) {
				t.Helper()
				if err := runIn(t.Context(), c, nodes[0].Info.ClientAddr, command, ""); !strings.Contains(fmt.Sprint(err), want) {
					t.Fatalf("%s on %s: %v, want %s", command, engineName, err, want)
				}
			}
			expect("kv put k v --group g", "<nil>")
			expect("group replace g n2 n3", "<nil>")
			expect("node drain n3 --shrink --timeout 10s", "group status g")
			expect("node drain n3 --shrink", "<nil>")
			c.Stop(nodes[1])
			time.Sleep(10 * time.Second) // in the bubble: the last node has no leader
			expect("node drain n2 --shrink", "gave up, because group system has had no leader")
		})
	}
}
