package operator

import (
	"context"
	"path"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/sinks"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/storage/memfs"
)

const (
	// OneCopyKind is the step that OneCopy looks for. It does nothing among the faults.
	OneCopyKind = "disks for one and a half copies"
	// OneCopyIsEnough is the check that every replica runs again without more disk.
	OneCopyIsEnough = "a database that fits once is loaded"
	// OneCopyTried is counted.
	OneCopyTried = "a database is deleted to load a state"
)

// OneCopy takes the plan's steps of that kind, in a cluster that has come back. It is Feed with a large database, on
// disks that have no space for a second one.
func (o *Operator) OneCopy() {
	machine := func(version int) string { return world.FeedMachine(world.BulkyFeed + version) }
	o.onDurableGroup(OneCopyKind, world.FeedGroup, machine, func(g *durableGroup) {
		f := &feeding{g, sinks.NewCrew(o.w)}
		defer f.consumers.Finish()
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if f.consumers.Create(ctx, f.r, f.name, true) { // it fails at an earlier feature level
			f.playOnHalfFullDisks()
		}
	})
}

func (f *feeding) playOnHalfFullDisks() {
	defer f.w.Steps.Begin()()
	if proposeOnce(f.cl, f.name, feed.Command(1, 0, f.r.Uint64())) != nil || !f.allExecute() { // now they have their databases
		return
	}
	for _, c := range f.computers {
		f.w.Say("fault", "the disk of %s has space for half a database", c.Name)
		defer c.Disk.Limit(world.BulkyFeedBytes / 2)()
		defer c.Disk.Add(f.countDeletion)()
		f.takeSnapshot(context.Background(), f.r, f.name, c.Name)
	}
	steps := []func(){f.restore, f.loseMachine, f.crash, f.suspendTwice}
	for range 3 {
		steps = append(steps, plan.OneOf(f.r, f.crash, f.crashWithBacklog, f.loseMachine, f.maintain))
	}
	for _, i := range f.r.Perm(len(steps)) {
		time.Sleep(plan.Spread(f.r, 200*time.Millisecond, 3*time.Second))
		steps[i]()
	}
	if !f.allExecute() {
		f.w.Fail(OneCopyIsEnough, "%s after the last fault, a replica of %s does not run", relieving, f.name)
	}
}

// suspendTwice takes a node's memory again after its replica has returned, so that the next return is from a copy.
func (f *feeding) suspendTwice() {
	c := plan.OneOf(f.r, f.computers...)
	for range 2 {
		release := f.useUpMemory(c)
		time.Sleep(noticing)
		release()
		time.Sleep(noticing / 2)
	}
}

func (f *feeding) countDeletion(op memfs.Op, _ <-chan struct{}) error {
	if op.Kind == memfs.Rename && strings.HasPrefix(path.Base(op.Name), "trial-") {
		f.w.Count(OneCopyTried)
	}
	return nil
}

// allExecute waits until every replica's state machine runs and has executed a command, or waits for an operator's rebuild.
func (f *feeding) allExecute() bool {
	began := time.Now()
	for _, c := range f.computers {
		for {
			s, runs := c.Replica(f.name)
			if runs && s.Number > 0 && (health.Executes(&s) || s.Machine.State == "quarantined") {
				break
			}
			if time.Since(began) > relieving {
				return false
			}
			time.Sleep(250 * time.Millisecond)
		}
	}
	return true
}
