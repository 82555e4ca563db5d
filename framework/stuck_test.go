package framework_test

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// stuckLines keeps the lines of a log that are about the progress of replicas.
type stuckLines struct{ sync.Map }

func (l *stuckLines) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "progress") {
		l.Store(string(line), nil)
	}
	return len(line), nil
}

func (l *stuckLines) count(parts ...string) (n int) {
	for line := range l.Range {
		if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line.(string), p) }) {
			n++
		}
	}
	return n
}

// TestStuckFollowerIsReported_extended: a follower answers, but its disk takes nothing. The other follower
// raises no alarm.
func TestStuckFollowerIsReported_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, lines := newRig(t, driver), &stuckLines{}
				var ahead atomic.Int64 // of all clocks
				r.log = slog.New(slog.NewTextHandler(lines, nil))
				disks, metrics := map[string]*engine.DiskFaults{}, map[string]*prometheus.Registry{}
				r.tune = func(c *NodeConfig) {
					disks[c.Name], metrics[c.Name] = engine.NewDiskFaults(), prometheus.NewRegistry()
					c.DiskFaults, c.Metrics = disks[c.Name], metrics[c.Name]
					c.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
				}
				nodes := r.form(3)
				r.create(nodes[0], "notes", 3)
				status := func(n *rigNode) service.GroupStatus {
					s, _ := n.GroupStatus(r.ctx(5*time.Second), "notes")
					return s
				}
				var stuck, other *rigNode
				r.eventually("the group has a leader", func() bool {
					leader := status(nodes[0]).Leader
					followers := slices.DeleteFunc(slices.Clone(nodes), func(n *rigNode) bool { return n.id == leader })
					stuck, other = followers[0], followers[1]
					return len(followers) == 2
				})
				reported := func() bool {
					return strings.Contains(strings.Join(status(other).Problems, "\n"), "replica "+stuck.name+": it makes no progress: it stores none")
				}
				disks[other.name].Set(engine.DiskFault{Slow: time.Hour})
				r.propose(stuck, "notes", "before") // needs this follower's confirmation, so the leader knows where it is
				disks[other.name].Set(engine.DiskFault{})
				disks[stuck.name].Set(engine.DiskFault{Slow: time.Hour})
				defer disks[stuck.name].Set(engine.DiskFault{})
				r.propose(other, "notes", "after")
				r.eventually("the status has the problem", func() bool {
					ahead.Add(int64(400 * time.Millisecond))
					return reported()
				})
				r.eventually("the metrics have the problem", func() bool { return stuckMembers(t, metrics) == stuck.name })
				disks[stuck.name].Set(engine.DiskFault{})
				r.eventually("the problem ends", func() bool { return !reported() && stuckMembers(t, metrics) == "" })
				if lines.count("WARN", "makes no progress", "group=notes replica="+stuck.name) != 1 || lines.count("group=notes") != 2 {
					for line := range lines.Range {
						t.Log(line)
					}
					t.Error("expected one warning in the log, and its end")
				}
			})
		})
	}
}

// stuckMembers returns the members of the group "notes" that the nodes' metrics call stuck.
func stuckMembers(t *testing.T, nodes map[string]*prometheus.Registry) (names string) {
	for _, r := range nodes {
		families, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == "diarchy_member_stuck" && m.GetLabel()[0].GetValue() == "notes" && m.GetGauge().GetValue() == 1 {
					names += m.GetLabel()[1].GetValue()
				}
			}
		}
	}
	return names
}
