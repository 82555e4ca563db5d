package faults

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/storage/memfs"
)

// These faults hide the end of a log for one start after a crash. A replica with peers may give up what is hidden, so
// they spend the margin. A sole replica must wait, and serve again when the fault has passed.
func hiddenEnds() []world.Kind {
	kind := func(name string, hide hider) world.Kind {
		return world.Kind{
			Kind: plan.Kind{Name: name, OneIn: 4, Most: 3, Shortest: 2 * time.Second, Longest: 15 * time.Second},
			Do:   func(ctx context.Context, w *world.World, r *rand.Rand) { hideForOneStart(ctx, w, r, hide) },
		}
	}
	return []world.Kind{kind("read errors for one start", failReads), kind("log file away for one start", takeAway)}
}

// The counters of hidden ends.
const (
	readFails  = "a read of a log fails for a while"
	fileIsAway = "the last file of a log is missing for a while"
)

// A hider begins a fault of a file while no process runs. Its result ends the fault, also while none runs.
type hider func(w *world.World, r *rand.Rand, c *world.Computer, file string) (end func())

func hideForOneStart(ctx context.Context, w *world.World, r *rand.Rand, hide hider) {
	// A group of two has a peer that can make a replica give up its end, and no majority without that replica.
	c := badDiskUnless(w, func(replicas int) bool { return replicas == 2 })
	if c == nil {
		return
	}
	release := drawCrash(r).hit(w, c, "")
	files := lastLogFiles(c.Disk)
	if len(files) == 0 {
		release()
		return
	}
	c.Disk.Harm()
	end := hide(w, r, c, plan.OneOf(r, files...))
	release()
	<-ctx.Done()
	defer drawCrash(r).hit(w, c, "")()
	end()
}

// lastLogFiles returns the newest file with entries of each log.
func lastLogFiles(d *world.Disk) (files []string) {
	for _, file := range d.Files(world.DataDir) {
		if !strings.HasSuffix(file, ".seg") || !bytes.Contains(d.FS().Bytes(file), []byte("DJR1")) {
			continue
		}
		files = slices.DeleteFunc(files, func(older string) bool { return path.Dir(older) == path.Dir(file) })
		files = append(files, file)
	}
	return files
}

func failReads(w *world.World, r *rand.Rand, c *world.Computer, file string) (end func()) {
	used := len(bytes.TrimRight(c.Disk.FS().Bytes(file), "\x00"))
	from := int64(plan.OneOf(r, 0, r.IntN(used), used-1))
	w.Say("fault", "%s cannot read %s from offset %d on", c.Name, file, from)
	return c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
		if op.Kind != memfs.Read || op.Name != file || op.Off+int64(op.Len) <= from {
			return nil
		}
		w.Count(readFails)
		return syscall.EIO
	})
}

func takeAway(w *world.World, _ *rand.Rand, c *world.Computer, file string) (end func()) {
	w.Say("fault", "%s is moved away on %s", file, c.Name)
	w.Count(fileIsAway)
	content := c.Disk.FS().Bytes(file)
	if err := errors.Join(c.Disk.FS().Remove(file), c.Disk.FS().SyncDir(path.Dir(file))); err != nil {
		w.Say("fault", "that has failed: %v", err)
	}
	return func() {
		if _, err := c.Disk.FS().List(path.Dir(file)); err == nil && c.Disk.FS().Bytes(file) == nil {
			w.Say("fault", "%s is put back on %s", file, c.Name)
			c.Disk.FS().Put(file, content)
		}
	}
}
