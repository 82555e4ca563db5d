package framework_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// packedRig has the group "old" from before level.RaftPacked, and "new" from that level, both on n1 to n3. Their
// configurations are the same but for the name.
type packedRig struct {
	*rig
	nodes []*rigNode
}

func (r *packedRig) spec(name string) service.GroupSpec {
	return service.GroupSpec{Name: name, Machine: "builtin:notes", Replicas: 3}
}

func withOldAndNewGroup(t *testing.T, test func(*packedRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &packedRig{rig: newRig(t, raftengine.Driver())}
		r.tune = func(c *NodeConfig) { c.ManualUpgrade, c.Engines["vsr"] = true, vsrengine.Driver() }
		r.cluster.ReportLevel(level.RaftPacked - 1)
		r.nodes = r.form(3)
		r.create(r.nodes[0], "old", 3) // on nodes that could pack, while one of an earlier release may still join
		r.must(r.nodes[0].FinishUpgrade(r.ctx(time.Minute)))
		r.atLevel(level.Max, r.nodes...)
		r.create(r.nodes[0], "new", 3)
		r.expectDefaults("at first")
		test(r)
	})
}

// expect writes to a group, and waits until all its replicas have that at the same position, and say whether they are packed.
func (r *packedRig) expect(when, group string, packed bool) {
	r.t.Helper()
	written := r.propose(r.nodes[0], group, when).Token.Number
	eventually.NoError(r.t, fmt.Sprintf("%s, %s is packed: %t", when, group, packed), func() error {
		s := r.status(r.nodes[0], group)
		for _, x := range s.Replicas {
			if x.Number < written || x.Applied != s.Replicas[0].Applied || (x.PerEntry > 1) != packed {
				return fmt.Errorf("%s has command %d at %d, with %d positions for each entry", x.Name, x.Number, x.Applied, x.PerEntry)
			}
		}
		return nil
	})
}

func (r *packedRig) expectDefaults(when string) {
	r.t.Helper()
	r.expect(when, "old", false)
	r.expect(when, "new", true)
}

func (r *packedRig) switchGroup(group string, q service.SwitchRequest) {
	r.t.Helper()
	q.Wait = true
	eventually.NoError(r.t, "the switch of "+group, func() error {
		_, err := r.nodes[0].SwitchEngine(r.ctx(time.Minute), group, q)
		return err
	})
}

func TestOnlyNewGroupsArePacked(t *testing.T) {
	withOldAndNewGroup(t, func(r *packedRig) {
		for _, n := range r.nodes {
			r.stop(n.name)
		}
		for i, n := range r.nodes {
			r.nodes[i] = r.start(n.name)
		}
		r.expectDefaults("after a restart")
		for _, group := range []string{"old", "new"} {
			if info, err := r.nodes[0].Ensure(r.ctx(time.Minute), r.spec(group)); err != nil || len(info.Options) > 0 {
				r.t.Errorf("the unchanged configuration of %s: %v, with the options %v", group, err, info.Options)
			}
		}
	})
}

func TestPackingSurvivesOperations_extended(t *testing.T) {
	withOldAndNewGroup(t, func(r *packedRig) {
		n, ctx := r.nodes[0], r.ctx(10*time.Minute)
		r.joinAll(n, "n4")
		for _, group := range []string{"old", "new"} {
			var backup bytes.Buffer
			_, err := n.Backup(ctx, group, &backup)
			r.must(err)
			_, err = n.Restore(ctx, group, &backup, service.RestoreOptions{})
			r.must(err)
			r.expect("after a restore", group, group == "new")
			r.switchGroup(group, service.SwitchRequest{Engine: "vsr"})
			r.switchGroup(group, service.SwitchRequest{Engine: "raft"})
			r.expect("after switches", group, group == "new")
			r.must(n.Replace(ctx, group, "n3", "n4", false))
		}
		r.expectDefaults("after a replacement")

		r.switchGroup("old", service.SwitchRequest{Options: map[string]string{"packed": "true"}})
		r.switchGroup("new", service.SwitchRequest{Options: map[string]string{"packed": "false"}})
		r.expect("on request", "old", true)
		r.expect("on request", "new", false)
	})
}

// A recovery reads the log without a running node, and must number it as the replicas did.
func TestPackingSurvivesARecovery_extended(t *testing.T) {
	withOldAndNewGroup(t, func(r *packedRig) {
		n := r.nodes[0]
		r.switchGroup("old", service.SwitchRequest{Options: map[string]string{"trailing_logs": "100"}})
		r.expectDefaults("before the loss")
		applied := map[string]engine.Position{}
		for _, group := range []string{"old", "new"} {
			s := r.status(n, group)
			applied[group] = s.Replicas[0].Applied - s.Era.Base
		}
		for _, n := range r.nodes {
			r.stop(n.name)
		}
		d := raftengine.Driver()
		var last engine.Position
		d.Recover = func(ctx context.Context, c engine.Config, m []engine.Member) (engine.RecoverReport, error) {
			rep, err := raftengine.Recover(ctx, c, m)
			last = rep.Last
			return rep, err
		}
		for group, want := range applied {
			r.must(RecoverGroup(r.ctx(time.Minute), RecoverConfig{
				DataDir: n.dir, Group: group, Peers: []engine.NodeID{n.id}, AcceptLoss: true, Out: io.Discard, Engines: map[string]engine.Driver{"raft": d},
			}))
			if last < want || last > 2*want {
				r.t.Errorf("%s has executed up to position %d of its engine, and the recovery has found %d", group, want, last)
			}
		}
	})
}
