package journal_test

import (
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// These are the tests of crash_test.go, for several journals with a shared log.

func TestSharedPowerCuts(t *testing.T)      { sharedPowerCuts(t, max(1, 4/fewer)) }
func TestSharedPowerCuts_long(t *testing.T) { sharedPowerCuts(t, 300/fewer) }

func sharedPowerCuts(t *testing.T, lives int) {
	var shared, checkpoints uint64
	for life := range lives {
		synctest.Test(t, func(t *testing.T) {
			rng := rngOf(uint64(life))
			n := newNode(t, 3)
			n.fs.Garbage(life%2 == 0)
			var runs []*crashRun
			for range n.owners {
				runs = append(runs, &crashRun{t: t, rng: rngOf(rng.Uint64()), view: 1, c: newChain(), h: history{records: []recordAt{{view: 1}}}})
			}
			for cut := range 25 {
				if rng.IntN(3) == 0 {
					n = n.cutWhileOpening(rng)
				}
				for i, found := range n.open() {
					if runs[i].o = n.owners[i]; !runs[i].verify(&found.State) {
						n.close()
						t.Fatalf("life %d, cut %d, journal %d", life, cut, i)
					}
				}
				left := n.cutWhileWriting(rng, runs)
				shared, checkpoints = shared+n.log.Stats().Writes, checkpoints+n.log.Stats().Checkpoints
				n = left
			}
		})
	}
	if t.Logf("%d writes in the shared log, %d checkpoints", shared, checkpoints); shared == 0 || checkpoints == 0 {
		t.Error("one of these never occurred, so the test does not cover it")
	}
}

// cutBefore calls the function before a later operation of the disk. Its result calls it now, unless that has happened.
func cutBefore(disk *memfs.FS, operation int, fails func(memfs.Op) bool, cut func()) (cutNow func()) {
	var mu sync.Mutex
	once := sync.OnceFunc(cut)
	disk.Hook(func(op memfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if operation--; operation == 0 {
			once()
		}
		if fails(op) {
			return syscall.EIO
		}
		return nil
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		once()
	}
}

func (n *node) cutWhileOpening(rng *rand.Rand) (left *node) {
	cutNow := cutBefore(n.fs, rng.IntN(150), func(memfs.Op) bool { return false }, func() { left = n.onDisk(n.fs.Crash(rng)) })
	n.open()
	cutNow()
	n.close()
	return left
}

// cutWhileWriting also cuts checkpoints, detaching and a clean stop, and sometimes makes the shared log fail.
func (n *node) cutWhileWriting(rng *rand.Rand, runs []*crashRun) (left *node) {
	own, isFailing := rngOf(rng.Uint64()), rng.IntN(4) == 0
	fails := func(op memfs.Op) bool {
		return isFailing && op.Kind != memfs.Remove && strings.Contains(op.Name, "shared-log") && own.IntN(15) == 0
	}
	cutNow := cutBefore(n.fs, rng.IntN(700), fails, func() {
		for _, r := range runs {
			r.o.mu.Lock()
			r.durable = r.o.durable
			r.o.mu.Unlock()
		}
		left = n.onDisk(n.fs.Crash(own))
	})
	for range rng.IntN(120) {
		r := runs[rng.IntN(len(runs))]
		if r.writeSomething(); rng.IntN(2) == 0 {
			r.o.store(vsr.Write{Kind: vsr.WriteHeal})
		}
		if rng.IntN(20) == 0 {
			time.Sleep([]time.Duration{time.Second, 6 * time.Second, time.Minute, time.Hour}[rng.IntN(4)])
		}
	}
	if rng.IntN(2) == 0 {
		cutNow()
	}
	n.close()
	cutNow()
	return left
}

// TestPowerCutBeforeEachSync covers a session from its first write to its clean end, and the start after each cut.
func TestPowerCutBeforeEachSync_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type image struct {
			*node
			durable []vsr.Ticket // here the ticket of an entry is its op
		}
		var mu sync.Mutex
		var images []image
		cutEachSync := func(n *node, durable func() []vsr.Ticket) {
			n.fs.Hook(func(op memfs.Op) error {
				mu.Lock()
				defer mu.Unlock()
				if op.Kind == memfs.Sync || op.Kind == memfs.SyncDir {
					before := durable()
					left := &node{t: t, fs: n.fs.Crash(rngOf(uint64(len(images))))}
					for range n.owners {
						left.owners = append(left.owners, memberOf(t, left.fs, len(left.owners)))
					}
					images = append(images, image{left, before})
				}
				return nil
			})
		}
		n := newNode(t, 3)
		n.fs.Garbage(true)
		n.open()
		cutEachSync(n, func() (tickets []vsr.Ticket) {
			for _, o := range n.owners {
				o.mu.Lock()
				tickets = append(tickets, o.durable)
				o.mu.Unlock()
			}
			return tickets
		})
		n.attach()
		n.write(25)
		time.Sleep(time.Minute)
		n.attach()
		n.close()
		for i, first := 0, len(images); i < len(images); i++ {
			left := images[i]
			if i < first && i%8 == 0 {
				cutEachSync(left.node, func() []vsr.Ticket { return left.durable })
			}
			for k, found := range left.open() {
				if got := ops(&found.State); found.State.Unplaced || len(got) < int(left.durable[k]) || len(got) > 0 && got[len(got)-1] != len(got) || found.Report.Damaged > 0 {
					t.Errorf("cut %d, journal %d: %d were durable, found %v; the end is unknown: %t", i, k, left.durable[k], got, found.State.Unplaced)
				}
			}
			left.close()
		}
		t.Logf("%d power cuts", len(images))
	})
}
