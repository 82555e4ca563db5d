package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

const (
	// SlowDisksServe is the check of Throttle.
	SlowDisksServe = "groups on throttled disks replace their leader"
	// ThrottleKind is the step that throttles all disks among the faults. Throttle looks for it too.
	ThrottleKind = "throttled disks"
	// ThrottleTried counts the runs of Throttle.
	ThrottleTried = "a leader on throttled disks is lost"

	throttledWriteWithin = 90 * time.Second
)

// ThrottleKinds returns the step of that kind.
func ThrottleKinds(o *Operator) []world.Kind {
	return []world.Kind{task(ThrottleKind, 8, 1, 2*time.Second, 20*time.Second, func(ctx context.Context, r *rand.Rand) {
		defer o.throttleDisks(plan.Spread(r, 10, 300))()
		<-ctx.Done()
	})}
}

func (o *Operator) throttleDisks(iops int) (release func()) {
	o.w.Say("fault", "every disk makes at most %d syncs a second", iops)
	var releases []func()
	for _, c := range o.w.Computers {
		releases = append(releases, c.Disk.Throttle(iops))
	}
	return func() {
		for _, release := range releases {
			release()
		}
		o.w.Say("fault", "the disks are no longer throttled")
	}
}

// Throttle takes the plan's step of that kind once more, when the clients have gone. Each group gets so few syncs a
// second as it would among dozens on a small volume, and then a leader's node is lost.
func (o *Operator) Throttle() {
	i := o.stepOf(ThrottleKind)
	if i < 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	cl := o.client(r)
	defer cl.Close()
	groups := soundGroups(context.Background(), cl)
	iops := (len(groups) + 1) * plan.Between(r, 1, 3)
	groups = slices.DeleteFunc(groups, func(s *pb.GroupStatusResponse) bool {
		spec := s.GetInfo().GetSpec()
		adapts := spec.GetEngine() == "vsr" || spec.GetEngine() == "raft" && spec.GetOptions()["stock"] != "true"
		return !adapts || leaderOf(s) == nil || len(voters(s)) < 3 || !slices.Contains(o.w.Ledger.Groups(), nameOf(s))
	})
	if len(groups) == 0 {
		return
	}
	o.loseThrottledLeader(r, groups, iops)
	o.Mend()
	o.w.Count(ThrottleTried)
}

func (o *Operator) loseThrottledLeader(r *rand.Rand, groups []*pb.GroupStatusResponse, iops int) {
	defer o.w.Steps.Begin()()
	defer o.throttleDisks(iops)()
	lost := o.w.Computer(leaderOf(plan.OneOf(r, groups...)).GetName())
	o.w.Say("fault", "%s is lost", lost.Name)
	defer lost.Hold()()
	plan.OneOf(r, lost.Kill, lost.PowerCut)()
	cl := o.w.NewClient("writer", client.Config{}, slices.DeleteFunc(o.nodes(), func(c *world.Computer) bool { return c == lost })...)
	defer cl.Close()
	var writers sync.WaitGroup
	defer writers.Wait()
	for _, s := range groups {
		writers.Go(func() {
			if err := write(context.Background(), cl, s.GetInfo(), throttledWriteWithin); err != nil {
				o.w.Fail(SlowDisksServe, "%s has taken no write for %v: %v", nameOf(s), throttledWriteWithin, err)
			}
		})
	}
}
