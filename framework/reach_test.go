package framework_test

import (
	"testing"
	"testing/synctest"
	"time"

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
