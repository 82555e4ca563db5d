package framework_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/vsrengine"
)

func TestNodeWithoutReplicasIsReadyWhileItReachesALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := wellCluster(r, 3)
		n4 := r.start("n4")
		r.must(n4.Join(r.ctx(time.Minute), nodes[0].Cluster()))
		ready := func() bool { return len(n4.Unready(r.ctx(time.Minute), service.ForClients)) == 0 }
		r.eventually("n4 is ready", ready)
		if groups := n4.Self().Groups; len(groups) > 0 {
			t.Fatalf("n4 has %v", groups)
		}
		r.stop("n2")
		r.stop("n3")
		r.eventually("n4 is not ready with a minority", func() bool { return !ready() })
		r.start("n2")
		r.eventually("n4 is ready again", ready)
	})
}

// When the time runs out, the last look at the groups gets no answers. That must not become the reason.
func TestDrainOutOfTimeNamesWhatItWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := wellCluster(r, 3)
		n4 := r.start("n4")
		r.must(n4.Join(r.ctx(time.Minute), nodes[0].Cluster()))
		r.registered(n4)
		_, err := nodes[0].CreateGroup(r.ctx(time.Minute), GroupSpec{Name: "lonely", Machine: "builtin:notes", Nodes: []NodeID{n4.id}, Replicas: 1})
		r.must(err)
		r.propose(nodes[0], "lonely", "a")
		r.stop("n4")
		for i := range 40 {
			within := 10*time.Second + time.Duration(i)*7*time.Millisecond
			if _, err := nodes[0].DrainNode(r.ctx(within), service.DrainRequest{Node: "n4"}); err == nil || !strings.Contains(err.Error(), "lonely") {
				t.Fatalf("within %s: %v", within, err)
			}
		}
	})
}
