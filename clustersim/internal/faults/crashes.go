package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/storage/memfs"
)

// Crashes lose nothing that was synced, so any number of them is within the fault model.
func crashes() []world.Kind {
	kind := func(name string, oneIn, most int, do func(context.Context, *world.World, *rand.Rand)) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name, OneIn: oneIn, Most: most, Shortest: 50 * time.Millisecond, Longest: 10 * time.Second}, Do: do}
	}
	ahead := kind("crash of a leader that is ahead", 3, 4, crashLeaderAhead)
	ahead.Shortest, ahead.Longest = 1500*time.Millisecond, 4*time.Second
	aimed := kind("crash at the disk", 3, 5, crashAtTheDisk)
	aimed.Shortest = time.Second
	behind := kind("return after a long time", 2, 3, returnLate)
	behind.Shortest, behind.Longest = 4*time.Second, 25*time.Second
	return []world.Kind{
		kind("crash", 3, 4, func(ctx context.Context, w *world.World, r *rand.Rand) { crashFor(ctx, w, r, anyRunning(w, r)) }),
		kind("crash of a leader", 3, 4, func(ctx context.Context, w *world.World, r *rand.Rand) { crashFor(ctx, w, r, anyLeader(w, r)) }),
		kind("crash of several", 4, 2, crashSeveral),
		kind("crashes during the start", 5, 2, crashDuringStart),
		ahead, aimed, behind,
		{Kind: plan.Kind{Name: "images of power cuts", OneIn: 1, Most: 1, Early: true}, Do: examineImages},
		{Kind: plan.Kind{Name: "crash while the cluster forms", OneIn: 6, Most: 3, Early: true}, Do: crashWhileForming},
	}
}

// The counters of crashes.
const (
	killed         = "a process is killed"
	powerLost      = "a process loses its power"
	powerLostOff   = "a power cut follows the end of a process"
	tornSectors    = "a power cut may leave garbage"
	allCrashed     = "all nodes crash at once"
	startCrashed   = "a crash during the start"
	formingCrashed = "a crash in a node's first moments"
	catchUpBroken  = "connections break just after a snapshot"
	crashedAt      = "a crash beside " // and the name of a target
)

func crashCounters() []string {
	names := []string{killed, powerLost, powerLostOff, tornSectors, allCrashed, startCrashed, formingCrashed, catchUpBroken, imageExamined}
	for _, t := range targets {
		names = append(names, crashedAt+t.name)
	}
	return names
}

// crash is a way to end a process at once.
type crash struct{ power, garbage bool }

func drawCrash(r *rand.Rand) crash { return crash{power: r.IntN(3) != 0, garbage: r.IntN(3) == 0} }

// hit crashes a computer, and keeps it down until the result is called.
func (k crash) hit(w *world.World, c *world.Computer, when string) (release func()) {
	up, runs := c.Hold(), c.Process() != nil
	if k.power {
		w.Say("fault", "%s loses its power%s", c.Name, when)
		c.Disk.FS().Garbage(k.garbage)
		c.PowerCut()
	} else {
		w.Say("fault", "%s is killed%s", c.Name, when)
		c.Kill()
	}
	for name, happened := range map[string]bool{
		killed: !k.power && runs, powerLost: k.power && runs, powerLostOff: k.power && !runs, tornSectors: k.power && k.garbage,
	} {
		if happened {
			w.Count(name)
		}
	}
	return func() {
		w.Say("fault", "%s may start again", c.Name)
		up()
	}
}

// crashFor keeps some computers down until ctx ends. Some lose their power while they are down.
func crashFor(ctx context.Context, w *world.World, r *rand.Rand, computers ...*world.Computer) {
	k := drawCrash(r)
	for _, c := range computers {
		defer k.hit(w, c, "")()
	}
	<-ctx.Done()
	if !k.power && r.IntN(3) == 0 {
		defer crash{power: true}.hit(w, plan.OneOf(r, computers...), "")()
	}
}

func crashSeveral(ctx context.Context, w *world.World, r *rand.Rand) {
	computers := slices.Clone(w.Computers)
	r.Shuffle(len(computers), func(i, j int) { computers[i], computers[j] = computers[j], computers[i] })
	if r.IntN(2) == 0 {
		computers = computers[:min(len(computers), plan.Between(r, 2, 4))]
	} else {
		w.Count(allCrashed)
	}
	crashFor(ctx, w, r, computers...)
}

// crashLeaderAhead lets a leader store entries that reach no other disk. Then all nodes crash, and
// the others begin without it.
func crashLeaderAhead(ctx context.Context, w *world.World, r *rand.Rand) {
	group := plan.OneOf(r, w.Plan.Setup.Groups...).Name
	leader, k := leaderOf(w, r, group), drawCrash(r)
	others := slices.DeleteFunc(slices.Clone(w.Computers), func(c *world.Computer) bool { return c == leader })
	w.Say("fault", "all disks hang but that of %s", leader.Name)
	var undo []func()
	for _, c := range others {
		undo = append(undo, c.Disk.Hang())
	}
	command := []service.Command{{Data: kv.Put("fault", make([]byte, plan.Spread(r, 200, 8000)), 0)}}
	for range plan.Between(r, 2, 30) { // the clients soon wait for their answers
		if p := leader.Process(); world.Sleep(ctx, 30*time.Millisecond) && p != nil && p.Agent() != nil {
			go p.Agent().Node().ProposeAsync(ctx, group, slices.Clone(command), func(int, service.Receipt, error) {})
		}
	}
	defer k.hit(w, leader, "")()
	for i, c := range others {
		up := k.hit(w, c, "")
		undo[i]()
		up()
	}
	<-ctx.Done()
}

// returnLate keeps a node down until it may need a snapshot. When it has stored one, it loses its
// connections during its next syncs of a log, so that nobody hears what it has stored.
func returnLate(ctx context.Context, w *world.World, r *rand.Rand) {
	group := plan.OneOf(r, w.Plan.Setup.Groups...).Name
	c := preferring(w, r, func(c *world.Computer) bool { _, has := c.Replica(group); return has })
	release := drawCrash(r).hit(w, c, "")
	<-ctx.Done()
	var left atomic.Int64
	times := plan.Between[int64](r, 1, 6)
	defer c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
		if op.Kind == memfs.Rename && strings.Contains(op.Name, "snap") {
			left.CompareAndSwap(0, times)
		} else if op.Kind == memfs.Sync && strings.Contains(op.Name, "/log/") && left.Load() > 0 {
			if left.Add(-1) == 0 {
				left.Store(-1)
			}
			w.Say("fault", "the connections of %s to other nodes are reset", c.Name)
			w.Count(catchUpBroken)
			for _, other := range w.Computers {
				w.Net.Reset(c.Host, other.Host)
			}
		}
		return nil
	})()
	release()
	time.Sleep(1500 * time.Millisecond)
}

// crashDuringStart ends several processes in a row, each at one of its first changes to the disk.
func crashDuringStart(ctx context.Context, w *world.World, r *rand.Rand) {
	c := anyRunning(w, r)
	release := drawCrash(r).hit(w, c, "")
	for range plan.Between(r, 1, 4) {
		time.AfterFunc(time.Millisecond, release) // when the trap is set
		if release = crashAt(ctx, w, r, c, anyChange, plan.Spread(r, 1, 40)); release == nil {
			return
		}
		w.Count(startCrashed)
	}
	release()
}

func crashAtTheDisk(ctx context.Context, w *world.World, r *rand.Rand) {
	c, t := anyRunning(w, r), plan.OneOf(r, targets...)
	if release := crashAt(ctx, w, r, c, t, plan.Spread(r, 1, 8)); release != nil {
		w.Count(crashedAt + t.name)
		world.Sleep(ctx, plan.Spread(r, time.Millisecond, 2*time.Second))
		release()
	}
}

func crashWhileForming(ctx context.Context, w *world.World, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if release := crashAt(ctx, w, r, w.Computers[r.IntN(w.Plan.Setup.Nodes)], anyChange, plan.Between(r, 1, 200)); release != nil {
		w.Count(formingCrashed)
		world.Sleep(ctx, plan.Spread(r, time.Millisecond, 2*time.Second))
		release()
	}
}

// target is a set of disk operations at which a fault aims.
type target struct {
	name  string
	kinds []memfs.Kind
	path  string // a part of the file's path
}

func (t target) has(op memfs.Op) bool {
	return slices.Contains(t.kinds, op.Kind) && strings.Contains(op.Name, t.path)
}

var (
	changes   = []memfs.Kind{memfs.Write, memfs.Sync, memfs.SyncDir, memfs.Rename, memfs.Remove, memfs.Preallocate, memfs.Mkdir}
	anyChange = target{"any change", changes, ""}
	targets   = []target{
		anyChange,
		{"a sync", []memfs.Kind{memfs.Sync}, ""},
		{"the sync of a directory", []memfs.Kind{memfs.SyncDir}, ""},
		{"a rename", []memfs.Kind{memfs.Rename}, ""},
		{"a removal", []memfs.Kind{memfs.Remove}, ""},
		{"a snapshot's file", changes, "snap"},
		{"a log's record", changes, "record"},
		{"the shared log", changes, "shared-log"},
		{"a node's record", changes, ".json"},
	}
	verbs = map[memfs.Kind]string{
		memfs.Write: "writes", memfs.Sync: "syncs", memfs.SyncDir: "syncs", memfs.Rename: "renames a file to",
		memfs.Remove: "removes", memfs.Preallocate: "allocates", memfs.Mkdir: "creates",
	}
)

// crashAt crashes a computer just before or just after the n-th operation of a target. It keeps
// the computer down until the result is called. The result is nil if ctx has ended first.
func crashAt(ctx context.Context, w *world.World, r *rand.Rand, c *world.Computer, t target, n int) (release func()) {
	k, before := drawCrash(r), r.IntN(2) == 0
	var seen atomic.Int64
	reached := make(chan memfs.Op)
	defer c.Disk.Add(func(op memfs.Op, gone <-chan struct{}) error {
		if !t.has(op) || seen.Add(1) != int64(n) {
			return nil
		}
		select {
		case reached <- op:
			if before {
				<-gone
			} // otherwise the process runs on until it waits, so it may still send a message
		case <-ctx.Done():
		}
		return nil
	})()
	select {
	case op := <-reached:
		when := "just after"
		if before {
			when = "just before"
		}
		return k.hit(w, c, fmt.Sprintf(" %s it %s %s", when, verbs[op.Kind], op.Name))
	case <-ctx.Done():
		return nil
	}
}

// CrashAtTakeover crashes a computer at one of its next changes to the directories and files of machines, or at one of its next
// renames. It keeps the computer down until the result is called. The result is nil if ctx has ended first.
func CrashAtTakeover(ctx context.Context, w *world.World, r *rand.Rand, c *world.Computer) (release func()) {
	aims := []struct {
		target
		most int
	}{
		{target{kinds: changes, path: "trial-"}, 16},
		{target{kinds: []memfs.Kind{memfs.Rename}, path: "trial-"}, 1},
		{target{kinds: []memfs.Kind{memfs.Rename}, path: "machine-"}, 1},
		{target{kinds: []memfs.Kind{memfs.Rename}}, 6},
		{target{kinds: []memfs.Kind{memfs.SyncDir}}, 12},
	}
	aim := plan.OneOf(r, aims...)
	return crashAt(ctx, w, r, c, aim.target, plan.Between(r, 1, aim.most))
}

// anyRunning returns a computer, one with a process if there is any.
func anyRunning(w *world.World, r *rand.Rand) *world.Computer {
	return preferring(w, r, func(c *world.Computer) bool { return c.Process() != nil })
}

// anyLeader returns a computer, one that leads one of the first groups if there is any.
func anyLeader(w *world.World, r *rand.Rand) *world.Computer {
	group := "system"
	if groups := w.Plan.Setup.Groups; len(groups) > 0 && r.IntN(4) != 0 {
		group = plan.OneOf(r, groups...).Name
	}
	return leaderOf(w, r, group)
}

func leaderOf(w *world.World, r *rand.Rand, group string) *world.Computer {
	return preferring(w, r, func(c *world.Computer) bool {
		s, ok := c.Replica(group)
		return ok && s.Leader == s.Node
	})
}

func preferring(w *world.World, r *rand.Rand, good func(*world.Computer) bool) *world.Computer {
	order := r.Perm(len(w.Computers))
	return w.Computers[order[max(0, slices.IndexFunc(order, func(i int) bool { return good(w.Computers[i]) }))]]
}
