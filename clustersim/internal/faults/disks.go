package faults

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/storage/memfs"
)

// These faults of disks lose nothing that was synced, so any number of them is within the fault
// model. damage.go has the others.
func disks() []world.Kind {
	kind := func(name string, do func(context.Context, *world.World, *rand.Rand, *world.Computer)) world.Kind {
		return world.Kind{
			Kind: plan.Kind{Name: name, OneIn: 5, Most: 3, Shortest: 300 * time.Millisecond, Longest: 15 * time.Second},
			Do: func(ctx context.Context, w *world.World, r *rand.Rand) {
				c := plan.OneOf(r, anyRunning, anyLeader)(w, r)
				do(ctx, w, r, c)
				w.Say("fault", "the %s of %s is over", name, c.Name)
			},
		}
	}
	hanging := kind("hanging disk", hangDisk)
	hanging.OneIn, hanging.Shortest, hanging.Longest = 4, 2*time.Second, 30*time.Second // a node notices it only after seconds
	return []world.Kind{kind("slow disk", slowDisk), hanging, kind("full disk", fillDisk), kind("failing disk", failDisk)}
}

// The counters of disks.
const (
	diskSlow   = "a disk is slow"
	diskHangs  = "a disk hangs"
	diskFull   = "a disk is full"
	syncFails  = "a sync fails"
	otherFails = "a write, a rename or a removal fails"
)

func diskCounters() []string { return []string{diskSlow, diskHangs, diskFull, syncFails, otherFails} }

func slowDisk(ctx context.Context, w *world.World, r *rand.Rand, c *world.Computer) {
	by := plan.Spread(r, 10*time.Millisecond, time.Second)
	w.Say("fault", "a sync on %s takes about %v", c.Name, by.Round(time.Millisecond))
	w.Count(diskSlow)
	defer c.Disk.Slow(by)()
	<-ctx.Done()
}

func hangDisk(ctx context.Context, w *world.World, _ *rand.Rand, c *world.Computer) {
	w.Say("fault", "the disk of %s hangs", c.Name)
	w.Count(diskHangs)
	defer c.Disk.Hang()()
	<-ctx.Done()
}

func fillDisk(ctx context.Context, w *world.World, r *rand.Rand, c *world.Computer) {
	free := plan.OneOf(r, 0, plan.Spread[int64](r, 100, 1<<20))
	w.Say("fault", "the disk of %s has only %d free bytes", c.Name, free)
	w.Count(diskFull)
	c.WasShort.Store(true)
	defer c.Disk.Fill(free)()
	<-ctx.Done()
}

// failDisk fails one operation, a few, or all of a target. A failed sync drops the file's unsynced
// writes, though they can still be read.
func failDisk(ctx context.Context, w *world.World, r *rand.Rand, c *world.Computer) {
	t, first := plan.OneOf(r, targets...), plan.Spread[int64](r, 1, 8)
	end := first + plan.OneOf[int64](r, 1, 1, 3, 1<<30)
	var seen atomic.Int64
	defer c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
		if !t.has(op) {
			return nil
		}
		n := seen.Add(1)
		if n < first || n >= end {
			return nil
		}
		if n < first+3 {
			w.Say("fault", "the disk of %s fails when it %s %s", c.Name, verbs[op.Kind], op.Name)
		}
		if op.Kind == memfs.Remove {
			c.Disk.RefusedRemoval.Store(true)
		}
		if op.Kind == memfs.Sync || op.Kind == memfs.SyncDir {
			w.Count(syncFails)
		} else {
			w.Count(otherFails)
		}
		return syscall.EIO
	})()
	<-ctx.Done()
}
