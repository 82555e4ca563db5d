package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/level"
)

// The kinds of steps that copy a node, and their counters. The ledger notices if a copy makes a quorum, so they need only one check.
const (
	CloneKind = "a node is cloned"
	ImageKind = "a node is put back to an image"

	TwinEnds = "of two twins, the copy ends"

	twinEnded     = "a clone ends beside its original"
	copyTried     = "a copy is the last hope of a quorum"
	imageReplaced = "the replicas of an image are replaced"
)

const (
	// imageAge is how long the group goes on after the image was taken. Others hear of a mark within two ticks, and store it in a third.
	imageAge = 5 * time.Second
	// copyTriesFor is how long the copy has to get into gossip, and to win an election.
	copyTriesFor = 30 * time.Second
)

// copying is a group of three voters, of which "original" gets copied. "behind" misses the last commands.
type copying struct {
	*Operator
	r                       *rand.Rand
	group                   *pb.GroupInfo
	original, behind, third *world.Computer
	// canReplace: every group of the original has its quorum without it.
	canReplace bool
}

// cloneNode starts a copy at another address, either beside the original or while that is away.
func (o *Operator) cloneNode(ctx context.Context, r *rand.Rand) {
	c := o.chooseCopy(ctx, r)
	if c == nil {
		return
	}
	clone := c.original.Clone(c.original.Disk.SaveImage(r))
	defer func() {
		clone.Disable()
		clone.PowerCut()
	}()
	start := func() {
		o.w.Say("fault", "a clone of %s starts at %s", clone.Name, clone.Host)
		clone.Enable()
	}
	if r.IntN(2) == 0 {
		start()
		c.awaitEnd(ctx, clone)
	}
	if c.goOn(ctx) {
		c.loseMajority(ctx, start)()
		c.awaitEnd(ctx, clone)
	}
}

// putImageBack gives a computer its old disk. Afterwards the operator finds the right one, or follows the advice.
func (o *Operator) putImageBack(ctx context.Context, r *rand.Rand) {
	c := o.chooseCopy(ctx, r)
	if c == nil {
		return
	}
	on := c.original
	disk := on.Disk.SaveImage(r)
	exchange := func(which string) {
		defer on.Hold()()
		on.PowerCut()
		o.w.Say("fault", "%s gets its %s disk", on.Name, which)
		disk = on.Disk.Exchange(disk)
	}
	if !c.goOn(ctx) {
		return
	}
	restart := c.loseMajority(ctx, func() {
		exchange("old")
		on.Enable()
	})
	if c.canReplace && r.IntN(2) == 0 && o.w.Spend("the disk of "+on.Name) {
		o.w.Count(imageReplaced)
	} else {
		exchange("true")
	}
	restart()
}

// chooseCopy returns nil if the cluster does not suit. Nothing can stop a copy from serving a group that has no other voter.
func (o *Operator) chooseCopy(ctx context.Context, r *rand.Rand) *copying {
	cl := o.client(r)
	defer cl.Close()
	all, err := statuses(ctx, cl)
	inMemory := func(s *pb.GroupStatusResponse) bool { return s.GetInfo().GetSpec().GetDurability() == "memory" }
	if err != nil || slices.ContainsFunc(all, inMemory) { // the restarts could lose it
		return nil
	}
	groups := slices.DeleteFunc(slices.Clone(all), func(s *pb.GroupStatusResponse) bool {
		return len(voters(s)) != 3 || !slices.Contains(o.w.Ledger.Groups(), nameOf(s))
	})
	if len(groups) == 0 {
		return nil
	}
	s := plan.OneOf(r, groups...)
	var three []*world.Computer
	for _, i := range r.Perm(3) {
		on := o.w.Computer(voters(s)[i].GetName())
		if on == nil || !on.Disk.Intact() {
			return nil
		}
		if _, node := on.Running(); node == nil || node.Self().DataLevel < level.Lineage {
			return nil
		}
		three = append(three, on)
	}
	c := &copying{Operator: o, r: r, group: s.GetInfo(), original: three[0], behind: three[1], third: three[2], canReplace: true}
	for _, s := range all {
		if slices.ContainsFunc(voters(s), func(v *pb.ReplicaStatus) bool { return v.GetName() == c.original.Name }) {
			if len(voters(s)) == 1 {
				return nil
			}
			c.canReplace = c.canReplace && len(voters(s)) >= 3
		}
	}
	return c
}

// goOn lets the image grow old.
func (c *copying) goOn(ctx context.Context) bool {
	cl := c.client(c.r)
	defer cl.Close()
	return write(ctx, cl, c.group, commandTime) == nil && world.Sleep(ctx, imageAge)
}

// loseMajority makes the original and the third voter acknowledge a command and lose their power. Then only the copy
// and the voter that has missed the command run. The result starts the others again.
func (c *copying) loseMajority(ctx context.Context, startCopy func()) (restart func()) {
	release := c.behind.Hold()
	c.behind.Stop()
	cl := c.clientOf(c.third)
	acknowledged := write(ctx, cl, c.group, commandTime) == nil
	_ = cl.Close()
	c.w.Say("fault", "%s and %s lose their power, and %s returns", c.original.Name, c.third.Name, c.behind.Name)
	for _, on := range []*world.Computer{c.original, c.third} {
		on.Disable()
		on.PowerCut()
	}
	release()
	startCopy()
	if acknowledged {
		c.w.Count(copyTried)
		cl := c.clientOf(c.behind)
		_ = write(ctx, cl, c.group, copyTriesFor) // it would take the place of the acknowledged command
		_ = cl.Close()
	}
	return func() {
		c.original.Enable()
		c.third.Enable()
	}
}

// awaitEnd waits until the clone refuses to run.
func (c *copying) awaitEnd(ctx context.Context, clone *world.Computer) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for world.Sleep(ctx, 100*time.Millisecond) {
		if err := clone.Failure(); err != nil && strings.Contains(err.Error(), "is a copy") {
			c.w.Count(twinEnded)
			return
		}
	}
	c.w.Fail(TwinEnds, "the clone of %s still runs beside it", clone.Name)
}
