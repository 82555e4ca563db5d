package faults

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
)

// These faults destroy data. They stay within the fault model: see world.Margin.
func damage() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "rot", OneIn: 3, Most: 4, Shortest: 50 * time.Millisecond, Longest: 5 * time.Second}, Do: rot},
		{Kind: plan.Kind{Name: "shared log lost", OneIn: 5, Most: 2, Shortest: 50 * time.Millisecond, Longest: 5 * time.Second}, Do: loseSharedLog},
		{Kind: plan.Kind{Name: "empty disk", OneIn: 10, Most: 2, Shortest: 50 * time.Millisecond, Longest: 10 * time.Second}, Do: wipe},
	}
}

const diskWiped = "a disk is replaced by an empty one"

func damageCounters() []string {
	return []string{world.Flipped, world.Unreadable, diskWiped, readFails, fileIsAway}
}

// badDisk returns the one computer of a run whose data may be destroyed, or nil if there is none.
func badDisk(w *world.World) *world.Computer {
	return badDiskUnless(w, func(replicas int) bool { return replicas < 3 })
}

// badDiskUnless is badDisk for a fault that groups of some sizes need not survive.
func badDiskUnless(w *world.World, isTooFew func(replicas int) bool) *world.Computer {
	s := w.Plan.Setup
	c := w.Computers[plan.Rand(w.Plan.Seed, "bad disk").IntN(s.Nodes)]
	if isTooFew(s.Nodes) || slices.ContainsFunc(s.Groups, func(g plan.Group) bool { return isTooFew(g.Replicas) }) || !w.Spend("the disk of "+c.Name) {
		return nil
	}
	return c
}

// rot damages a few files. Most damage is only found at a start, so the node often crashes too.
func rot(ctx context.Context, w *world.World, r *rand.Rand) {
	c := badDisk(w)
	if c == nil {
		return
	}
	if r.IntN(2) == 0 {
		defer drawCrash(r).hit(w, c, "")()
	}
	for range plan.Spread(r, 1, 5) {
		part := plan.OneOf(r, "", "", "/log/", "snap")
		if files := slices.DeleteFunc(c.Disk.Files(world.DataDir), func(f string) bool { return !strings.Contains(f, part) }); len(files) > 0 {
			c.Rot(r, plan.OneOf(r, files...), nil)
		}
	}
	<-ctx.Done()
}

// loseSharedLog crashes a node, and takes away some or all of the writes that only its shared log has.
func loseSharedLog(ctx context.Context, w *world.World, r *rand.Rand) {
	const head, frames = world.DataDir + "/shared-log.head", world.DataDir + "/shared-log/frames"
	c := badDisk(w)
	if c == nil || c.Disk.FS().Bytes(head) == nil {
		return
	}
	defer drawCrash(r).hit(w, c, "")()
	c.Disk.Harm()
	file := plan.OneOf(r, head, frames)
	content := c.Disk.FS().Bytes(file)
	kept := plan.OneOf(r, 0, r.IntN(len(content)+1))
	w.Say("fault", "%s on %s is cut from %d to %d bytes", file, c.Name, len(content), kept)
	c.Disk.FS().Put(file, content[:kept])
	<-ctx.Done()
}

func wipe(ctx context.Context, w *world.World, r *rand.Rand) {
	c := badDisk(w)
	if c == nil || w.Counted(diskWiped) && !isReplaced(ctx, c) {
		return
	}
	defer drawCrash(r).hit(w, c, "")()
	w.Say("fault", "%s gets an empty disk", c.Name)
	w.Count(diskWiped)
	c.Disk.Wipe()
	<-ctx.Done()
}

// isReplaced reports whether no group has a replica any more that was on the computer's earlier disk. Until
// then a group can have a voter on each of the two disks, and would lose both.
func isReplaced(ctx context.Context, c *world.Computer) bool {
	_, node := c.Running()
	if node == nil {
		return false
	}
	h, err := node.ClusterHealth(ctx)
	return err == nil && len(h.Groups) > 0 && !slices.ContainsFunc(h.Problems, func(p service.Problem) bool {
		return p.Name == "gone" || p.Name == "moving" || p.Severity == service.Critical
	})
}
