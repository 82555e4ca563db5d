package framework_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/vsrengine"
)

func TestOneTerminationIsReservedAtATime_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := r.form(3)
		r.atLevel(level.Max, nodes...)
		ctx := r.ctx(time.Hour)
		mayTerminate := func(n *rigNode) bool { return len(n.Unready(ctx, service.ForTermination)) == 0 }
		reserve := func(n *rigNode, d time.Duration) bool {
			obstacles, err := n.ReserveTermination(ctx, n.name, d)
			if err != nil {
				t.Error(err)
			}
			return len(obstacles) == 0
		}
		r.eventually("the cluster is healthy", func() bool { return mayTerminate(nodes[0]) })
		approved := make([]bool, len(nodes))
		var asking sync.WaitGroup
		for i, n := range nodes {
			asking.Go(func() { approved[i] = reserve(n, 10*time.Second) })
		}
		asking.Wait()
		i := slices.Index(approved, true)
		if i < 0 || slices.Contains(approved[i+1:], true) {
			t.Fatalf("approved: %v", approved)
		}
		holder, other := nodes[i], nodes[(i+1)%3]
		if !mayTerminate(holder) || !reserve(holder, time.Second) {
			t.Error("the holder is refused")
		}
		r.must(other.ReleaseTermination(ctx, other.name))
		time.Sleep(5 * time.Second)
		if mayTerminate(other) || reserve(other, time.Minute) {
			t.Error("a second node is approved during the reservation")
		}
		time.Sleep(6 * time.Second)
		if !reserve(other, time.Minute) {
			t.Error("the reservation has not ended")
		}
		r.must(holder.ReleaseTermination(ctx, other.name))
		if !reserve(holder, time.Minute) {
			t.Error("the reservation was not released")
		}
	})
}
