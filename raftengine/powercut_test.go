package raftengine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// harmedDisk is an in-memory disk with one fault, at the change with the number "at". Either
// only this call returns an error, or the power fails, and all later calls fail as well.
type harmedDisk struct {
	fs  *memfs.FS
	rng *rand.Rand
	at  int   // number of the change that fails; 0 for none
	err error // the call's error; nil for a power cut

	mu      sync.Mutex
	changes int
	left    *memfs.FS // the disk after the power cut
}

var errNoPower = errors.New("injected: the power is gone")

func newHarmedDisk(fs *memfs.FS, at int, err error) *harmedDisk {
	d := &harmedDisk{fs: fs, rng: rand.New(rand.NewPCG(uint64(at), 1)), at: at, err: err}
	fs.Hook(d.hook)
	return d
}

func (d *harmedDisk) hook(op memfs.Op) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.left != nil {
		return errNoPower
	}
	if op.Kind == memfs.Read {
		return nil
	}
	if d.changes++; d.changes != d.at {
		return nil
	}
	if d.err != nil {
		return d.err
	}
	d.left = d.fs.Crash(d.rng)
	return errNoPower
}

// hit reports whether the fault has happened.
func (d *harmedDisk) hit() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.at != 0 && d.changes >= d.at
}

// remains returns the disk as the next start finds it.
func (d *harmedDisk) remains() *memfs.FS {
	d.fs.Hook(nil)
	if d.left != nil {
		return d.left
	}
	// If the number of the failed change is even, the power fails as well, so that unsynced
	// data may be lost.
	if d.at%2 == 0 {
		return d.fs.Crash(d.rng)
	}
	return d.fs
}

// witness records what clients of a group were told, across all restarts.
type witness struct {
	*cluster
	disks  map[*node]*harmedDisk
	number int
	acked  []string
	never  []string
}

// withMemoryDisks runs a test of replicas on in-memory disks.
func withMemoryDisks(t *testing.T, voters int, f func(t *testing.T, w *witness)) {
	t.Helper()
	bubble(t, voters, func(t *testing.T, c *cluster) {
		w := &witness{cluster: c.option(trailingLogsOption, "1"), disks: map[*node]*harmedDisk{}}
		for _, n := range c.Nodes {
			disk := memfs.New()
			if err := storage.MkdirAll(disk, n.Config.Dir, 0o700); err != nil {
				t.Fatal(err)
			}
			w.disks[n], n.Config.FS = newHarmedDisk(disk, 0, nil), disk
		}
		f(t, w)
	})
}

// harm schedules a fault on a healthy disk, at the change with the number "at", counted from now.
func (w *witness) harm(n *node, at int, err error) {
	w.disks[n] = newHarmedDisk(w.disks[n].fs, at, err)
}

// halt stops a replica as cleanly as its disk allows, and replaces the disk with what is left of
// it.
func (w *witness) halt(n *node) {
	w.T.Helper()
	if n.E != nil {
		_ = n.E.Close(context.Background()) // Close returns an error if the replica could not store something
		n.Down()
	}
	w.disks[n] = newHarmedDisk(w.disks[n].remains(), 0, nil)
	n.Config.FS = w.disks[n].fs
}

// write commits commands through a leader. It returns false if the leader has stopped or lost
// leadership.
func (w *witness) write(n *node, count int) bool {
	w.T.Helper()
	w.Until(string(n.ID)+" leads or has stopped", func() bool { return n.E.Status().Err != nil || enginerig.Leads(n.E, within) })
	var texts []string
	for range count {
		w.number++
		texts = append(texts, fmt.Sprintf("c%d", w.number))
	}
	allCommitted := true
	for i, ref := range n.Send(texts...) {
		switch o := n.Outcome(ref); {
		case o.Err == nil:
			w.acked = append(w.acked, texts[i])
		case engine.HappenedOf(o.Err) == engine.No:
			w.never = append(w.never, texts[i])
			allCommitted = false
		default:
			allCommitted = false
		}
	}
	return allCommitted
}

// state returns the state of a machine that has applied all entries that the engine has passed
// to it, and the position of the last of them.
func (n *node) state() (through engine.Position, commands []string, err error) {
	told := n.Host.Told()
	var at engine.Position
	if len(told.Installs) > 0 {
		var payload string
		if at, payload, err = enginerig.ReadSnapshot(n.E); err != nil {
			return 0, nil, err
		}
		commands = strings.Split(payload, "\n")
	}
	for _, e := range told.Entries {
		if e.Position > at {
			commands = append(commands, string(e.Data))
		}
	}
	return max(told.Through, at), commands, nil
}

// trySnapshot takes a snapshot, if the replica can.
func (n *node) trySnapshot() bool {
	at, commands, err := n.state()
	return err == nil && n.E.Snapshot(context.Background(), at, text(strings.Join(commands, "\n"))) == nil
}

// check commits a command and compares every replica with what clients were told.
func (w *witness) check() {
	w.T.Helper()
	l := w.Leader()
	if !w.write(l, 1) {
		w.T.Fatalf("a healthy group does not accept a write\n%s", w.Describe())
	}
	last := l.Host.Through()
	for _, n := range w.Nodes {
		n.Host.UntilThrough(last)
		_, commands, err := n.state()
		if err != nil {
			w.T.Errorf("%s: its snapshot: %v", n.ID, err)
		}
		at := 0
		for _, text := range commands {
			if at < len(w.acked) && text == w.acked[at] {
				at++
			}
			if slices.Contains(w.never, text) {
				w.T.Errorf("%s holds %s, but the client was told that it did not happen", n.ID, text)
			}
		}
		if at < len(w.acked) {
			w.T.Errorf("%s holds %v; acknowledged, in this order, were %v", n.ID, commands, w.acked)
		}
		if sorted := slices.Sorted(slices.Values(commands)); len(slices.Compact(sorted)) != len(commands) {
			w.T.Errorf("%s holds a command twice: %v", n.ID, commands)
		}
	}
}

// work starts a replica, writes commands, takes snapshots and closes it, twice. It ends early
// if the disk fails.
func (w *witness) work(n *node) {
	for range 2 {
		if n.TryStart() != nil {
			return
		}
		for _, commands := range []int{1, 1, 5, 0, 2, 0, 1} {
			if commands == 0 && !n.trySnapshot() || commands > 0 && !w.write(n, commands) {
				return
			}
		}
		if n.E.Close(context.Background()) != nil {
			return
		}
		n.Down()
	}
}

// failAtEachChange runs a group of one replica many times. The first run has a fault at the first
// change of its disk, the next run at a later change, and so on, until a run ends without reaching
// its fault. To save time, some changes are skipped if err is not nil or the race detector is on.
func failAtEachChange(t *testing.T, err error) {
	step := 1
	if err != nil {
		step = 3
	}
	if race.Enabled {
		step *= 7
	}
	at := 1
	for more := true; more && !t.Failed(); at += step {
		withMemoryDisks(t, 1, func(t *testing.T, w *witness) {
			n := w.Nodes[0]
			w.harm(n, at, err)
			w.work(n)
			more = w.disks[n].hit()
			w.halt(n)
			for range 2 {
				if err := n.TryStart(); err != nil {
					t.Fatalf("change %d: it does not start again: %v", at, err)
				}
				w.check()
				w.halt(n)
			}
			if t.Failed() {
				t.Logf("change %d", at)
			}
		})
	}
	if t.Logf("%d changes", at); at < 40 {
		t.Error("too few changes for a meaningful test")
	}
}

// TestPowerCutAtEveryChange_extended checks that acknowledged entries survive a power cut, and that the
// replica never reports the result of a power cut as damage.
func TestPowerCutAtEveryChange_extended(t *testing.T) {
	t.Parallel()
	failAtEachChange(t, nil)
}

// TestEveryCallFails_extended checks that one failed write, sync or rename loses no acknowledged entry.
func TestEveryCallFails_extended(t *testing.T) {
	for name, err := range map[string]error{"broken": syscall.EIO, "full": syscall.ENOSPC, "descriptors": syscall.EMFILE} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			failAtEachChange(t, err)
		})
	}
}

// leading returns the current leader, or nil.
func (w *witness) leading() *node {
	for _, n := range w.Nodes {
		if n.E != nil && enginerig.Leads(n.E, within) {
			return n
		}
	}
	return nil
}

// TestPowerCutsOfReplicas_extended repeatedly cuts the power of one of three replicas, or of all three. Each cut
// comes at a random change of the replica's disk.
func TestPowerCutsOfReplicas_extended(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12 / race.Fewer) {
		withMemoryDisks(t, 3, func(t *testing.T, w *witness) {
			rng := rand.New(rand.NewPCG(seed, 1))
			w.Start()
			for range 8 {
				hurt := w.Nodes[rng.IntN(3):][:1]
				if rng.IntN(3) == 0 {
					hurt = w.Nodes
				}
				for _, n := range hurt {
					w.harm(n, 1+rng.IntN(40), nil)
				}
				for range 30 {
					if l := w.leading(); l != nil {
						w.write(l, 1+rng.IntN(3))
						if rng.IntN(5) == 0 {
							l.trySnapshot()
						}
					}
				}
				for _, n := range hurt {
					w.halt(n)
				}
				w.startTogether(hurt...)
				w.check()
			}
			for _, n := range w.Nodes {
				w.halt(n)
			}
		})
	}
}
