package framework_test

import (
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// Every disk operation fails for a while. The replicas stop, report the failure, and
// work again without a restart. They keep all acknowledged commands.
func TestNodeSurvivesDiskFailure(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, driver)
				disk := engine.NewDiskFaults()
				r.tune = func(c *NodeConfig) {
					c.Heartbeat, c.Election = 250*time.Millisecond, 250*time.Millisecond
					c.DiskFaults = disk
				}
				n := r.form(1)[0]
				r.create(n, "notes", 1)
				r.propose(n, "notes", "a")
				disk.Set(engine.DiskFault{Broken: true})
				_, _ = n.Propose(r.ctx(time.Second), "notes", service.Command{Data: []byte("lost")})
				_, _ = n.CreateGroup(r.ctx(time.Second), service.GroupSpec{Name: "lost", Machine: "builtin:notes", Replicas: 1})
				for _, group := range []string{"notes", service.SystemGroup} {
					r.eventually(group+" has stopped and reports that it will be reopened", func() bool {
						gs, err := n.GroupStatus(r.ctx(time.Second), group)
						return err == nil && len(gs.Replicas) == 1 && gs.Replicas[0].Retry != nil && gs.Replicas[0].Err != ""
					})
				}
				disk.Set(engine.DiskFault{})
				r.propose(n, "notes", "b")
				if got := r.read(n, "notes"); got != "a b" && got != "a lost b" { // the interrupted command may have been executed
					t.Errorf("after the disk failure: %q", got)
				}
				r.create(n, "more", 1) // the system group works again, too
			})
		})
	}
}
