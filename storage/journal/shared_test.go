package journal_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

const (
	framesFile = "node/shared-log/frames"
	headFile   = "node/shared-log.head"
	blockBytes = 4096
)

// node is several journals with a shared log. All have the same cluster, group and replica, as the eras of a replica may.
type node struct {
	t      *testing.T
	fs     *memfs.FS
	log    *sharedlog.Log
	owners []*owner
	chains []*chain
	// logBytes is the size of the shared log; 0 is small enough for frequent checkpoints.
	logBytes int64
}

func newNode(t *testing.T, journals int) *node {
	n := &node{t: t, fs: memfs.New()}
	n.fs.KeepDirs(true)
	for i := range journals {
		n.owners, n.chains = append(n.owners, memberOf(t, n.fs, i).format()), append(n.chains, newChain())
	}
	return n
}

func memberOf(t *testing.T, disk *memfs.FS, i int) *owner {
	o := newOwner(t, disk)
	o.conf.Dir, o.conf.SegmentBytes = fmt.Sprint("node/groups/", i), 128<<10
	return o
}

// onDisk returns the same node, stopped, on another disk.
func (n *node) onDisk(disk *memfs.FS) *node {
	other := &node{t: n.t, fs: disk}
	for i := range n.owners {
		c := *n.chains[i]
		other.owners, other.chains = append(other.owners, memberOf(n.t, disk, i)), append(other.chains, &c)
	}
	return other
}

// crashed returns the node as a power cut leaves it, if nothing survives that was not synced.
func (n *node) crashed() *node {
	for seed := uint64(0); ; seed++ {
		if rngOf(seed).IntN(4) == 0 {
			return n.onDisk(n.fs.Crash(rngOf(seed)))
		}
	}
}

func (n *node) openLog(activeMin int) {
	n.log = sharedlog.New(sharedlog.Config{
		FS: n.fs, Dir: "node", FileBytes: cmp.Or(n.logBytes, 256<<10), ActiveMin: activeMin,
		Apply: func(b *sharedlog.Backlog) error {
			entries, err := n.fs.List("node/groups")
			for _, e := range entries {
				if e.Name() != "away" {
					err = errors.Join(err, journal.ApplyBacklog(n.fs, "node/groups/"+e.Name(), b))
				}
			}
			return err
		},
	})
	if err := n.log.Open(); err != nil {
		n.t.Fatal(err)
	}
	for _, o := range n.owners {
		o.conf.SharedLog = n.log
	}
}

func (n *node) open() (found []journal.Found) {
	n.openLog(2)
	for _, o := range n.owners {
		found = append(found, o.open())
	}
	return found
}

func (n *node) close() {
	for _, o := range n.owners {
		_ = o.j.Close()
	}
	if err := n.log.Close(); err != nil && !errors.Is(err, syscall.EIO) {
		n.t.Error(err)
	}
}

// write stores entries in each journal, one at a time, and all journals side by side.
func (n *node) write(each int) {
	var all sync.WaitGroup
	for i, o := range n.owners {
		all.Go(func() {
			for range each {
				o.store(n.chains[i].run(1, 100+i)...)
			}
		})
	}
	all.Wait()
}

// attach writes until all journals use the shared log.
func (n *node) attach() {
	n.write(1)
	synctest.Wait()
	before := n.log.Stats().Writes
	if n.write(1); n.log.Stats().Writes != before+uint64(len(n.owners)) {
		n.t.Fatalf("the journals do not use the shared log: %+v", n.log.Stats())
	}
}

// busyNode returns a running node whose newest writes are only in the shared log, as its head knows.
func busyNode(t *testing.T) *node {
	n := newNode(t, 3)
	n.logBytes = 512 << 10
	n.open()
	n.attach()
	n.write(3)
	time.Sleep(2 * time.Second)
	return n
}

// expectWhole opens the node, and fails unless each journal has all its entries and knows that.
func (n *node) expectWhole(when string) {
	n.t.Helper()
	found := n.open()
	defer n.close()
	for i := range found {
		n.expectEntries(when, i, &found[i].State)
	}
}

func (n *node) expectEntries(when string, i int, st *vsr.State) {
	n.t.Helper()
	var want []int
	for op := range int(n.chains[i].op) {
		want = append(want, op+1)
	}
	if got := ops(st); st.Unplaced || !slices.Equal(got, want) {
		n.t.Errorf("%s: journal %d has the ops %v, want 1 to %d; its end is unknown: %t", when, i, got, len(want), st.Unplaced)
	}
}

func (n *node) slowSyncs() {
	n.fs.Hook(func(op memfs.Op) error {
		if op.Kind == memfs.Sync {
			time.Sleep(time.Millisecond)
		}
		return nil
	})
}

func TestSyncsDoNotGrowWithJournals(t *testing.T) {
	const rounds = 10
	for _, journals := range []int{8, 32} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t, journals)
			n.logBytes = 4 << 20
			n.open()
			defer n.close()
			n.attach()
			n.slowSyncs()
			before := n.fs.Count(memfs.Sync)
			n.write(rounds)
			if syncs := n.fs.Count(memfs.Sync) - before; syncs > 4*rounds {
				t.Errorf("%d journals: %d syncs for %d writes each; the shared log has %+v", journals, syncs, rounds, n.log.Stats())
			}
		})
	}
}

func TestFewJournalsDoNotCreateTheSharedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 3)
		n.openLog(0)
		for _, o := range n.owners {
			o.open()
		}
		defer n.close()
		n.write(2)
		time.Sleep(900 * time.Millisecond)
		before := n.fs.Count(memfs.Sync)
		for range 10 {
			n.write(1)
			time.Sleep(200 * time.Millisecond)
		}
		if syncs := n.fs.Count(memfs.Sync) - before; syncs != 3*10 {
			t.Errorf("%d syncs for 30 writes: slow journals in company should not mark the end of each", syncs)
		}
		if time.Sleep(time.Second); n.fs.Count(memfs.Sync)-before != 3*10+3*2 {
			t.Errorf("%d syncs after a quiet second, want a mark and a witness for each journal", n.fs.Count(memfs.Sync)-before-3*10)
		}
		if n.fs.Bytes(headFile) != nil {
			t.Error("there is a shared log")
		}
	})
}

func TestDeferredEntriesCanBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 2)
		o := n.owners[0]
		o.conf.ScrubBytes = 1 << 20
		n.open()
		defer n.close()
		time.Sleep(10*time.Minute - 5*time.Second) // until just before the scrubber's round
		ws := n.chains[0].run(1, 50)
		o.store(ws...) // in the segment
		n.attach()
		ws = append(ws, n.chains[0].run(1, 5000)...)
		o.store(ws[1])
		time.Sleep(10 * time.Second)
		es := []vsr.Entry{{Header: ws[0].Entry.Header}, {Header: ws[1].Entry.Header}}
		if _, err := o.j.Fill(es); err != nil || !bytes.Equal(es[0].Body, ws[0].Entry.Body) || !bytes.Equal(es[1].Body, ws[1].Entry.Body) {
			t.Errorf("the bodies differ, or cannot be read: %v", err)
		}
		if len(o.damaged) > 0 || n.log.Stats().Checkpoints > 0 {
			t.Errorf("the scrubber reports %v, after %d checkpoints", o.damaged, n.log.Stats().Checkpoints)
		}
	})
}

func TestCleanStopRemovesTheSharedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		n.close()
		if n.fs.Bytes(headFile) != nil || n.fs.Bytes(framesFile) != nil {
			t.Error("the files are still there")
		}
		n.crashed().expectWhole("after a clean stop")
	})
}

func TestOneBadBlockOfTheSharedLogLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.write(1) // the head does not know these yet
		for _, file := range []string{framesFile, headFile} {
			for off := 0; off < len(bytes.TrimRight(n.fs.Bytes(file), "\x00")); off += blockBytes {
				flipped, unreadable := n.crashed(), n.crashed()
				flipped.fs.Flip(file, int64(off+45), 1)
				flipped.expectWhole(fmt.Sprintf("%s is damaged at %d", file, off))
				unreadable.fs.Unreadable(file, int64(off), blockBytes)
				unreadable.expectWhole(fmt.Sprintf("%s is unreadable at %d", file, off))
			}
		}
	})
}

// Each loss must leave the end of every attached journal unknown, also at later openings, until the journal is healed.
func TestLostSharedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.write(2)
		older := n.fs.Bytes(framesFile)
		n.write(3)
		time.Sleep(2 * time.Second)
		used := len(bytes.TrimRight(n.fs.Bytes(framesFile), "\x00")) / blockBytes * blockBytes
		other := busyNode(t)
		defer other.close()
		for name, lose := range map[string]func(*memfs.FS){
			"missing":      func(fs *memfs.FS) { _ = fs.Remove(framesFile) },
			"without head": func(fs *memfs.FS) { _ = fs.Remove(headFile) },
			"shortened":    func(fs *memfs.FS) { fs.Put(framesFile, fs.Bytes(framesFile)[:4*blockBytes]) },
			"older":        func(fs *memfs.FS) { fs.Put(framesFile, older) },
			"another node's": func(fs *memfs.FS) {
				fs.Put(framesFile, other.fs.Bytes(framesFile))
				fs.Put(headFile, other.fs.Bytes(headFile))
			},
			"both heads": func(fs *memfs.FS) { fs.Flip(headFile, 40, 1); fs.Flip(headFile, blockBytes+40, 1) },
			"both copies, not the last": func(fs *memfs.FS) {
				fs.Flip(framesFile, int64(used-2*blockBytes+50), 1)
				fs.Flip(framesFile, int64(used-3*blockBytes+50), 1)
			},
			"both copies, last": func(fs *memfs.FS) {
				fs.Flip(framesFile, int64(used+50), 1)
				fs.Flip(framesFile, int64(used-blockBytes+50), 1)
			},
		} {
			left := n.crashed()
			lose(left.fs)
			for opening := range 3 {
				for i, found := range left.open() {
					if found.State.Unplaced != (opening < 2) {
						t.Errorf("%s, opening %d: the end of journal %d is unknown: %t", name, opening, i, found.State.Unplaced)
					}
					if left.owners[i].store(left.chains[i].run(1, 10)...); opening == 1 {
						left.owners[i].store(vsr.Write{Kind: vsr.WriteHeal})
					}
				}
				left.close()
			}
		}
	})
}

// The pieces of a torn write must not take the place of the lost records.
func TestLostEndBehindATornWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 2)
		n.open()
		defer n.close()
		n.attach()
		n.owners[0].store(n.chains[0].run(3, 1000)...)
		var torn *node
		n.fs.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Sync && strings.HasPrefix(op.Name, "node/groups/0/log") && torn == nil {
				torn = n.onDisk(n.fs.Clone())
			}
			return nil
		})
		time.Sleep(time.Minute)
		synctest.Wait()
		const segment = "node/groups/0/log/0000000000000000.seg"
		end := len(bytes.TrimRight(torn.fs.Bytes(segment), "\x00"))
		torn.fs.FlipAll(segment, int64(end-2000), bytes.Repeat([]byte{1}, 2000)) // the last two records, and the mark
		_ = torn.fs.Remove(headFile)
		for opening := range 2 {
			if found := torn.open(); !found[0].State.Unplaced {
				t.Errorf("opening %d: the end is known, with %v", opening, ops(&found[0].State))
			}
			torn.close()
		}
	})
}

func TestUnreadableSharedLogIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		for _, file := range []string{framesFile, headFile} {
			left := n.crashed()
			left.fs.Unreadable(file, 0, 1<<20)
			if err := sharedlog.New(sharedlog.Config{FS: left.fs, Dir: "node"}).Open(); !errors.Is(err, syscall.EIO) {
				t.Fatalf("%s: Open returns %v", file, err)
			}
			left.fs.Readable()
			left.expectWhole("when the disk works again")
		}
	})
}

func TestFullSharedLogIsCutAfterASlowCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.fs.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Sync && strings.HasPrefix(op.Name, "node/groups/0/log") {
				time.Sleep(5 * time.Minute)
			}
			return nil
		})
		n.others().write(100)
		time.Sleep(6 * time.Minute)
		n.fs.Hook(nil)
		n.others().attach()
	})
}

func TestJournalAwayFromItsSharedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		isEndKnown := func() bool {
			o := n.crashed().owners[0]
			o.conf.SharedLog = nil
			found := o.open()
			o.close()
			return !found.State.Unplaced
		}
		if isEndKnown() {
			t.Error("an attached journal counts as whole without the shared log")
		}
		if time.Sleep(11 * time.Minute); !isEndKnown() {
			t.Error("a journal that has been idle for long still needs the shared log")
		}
	})
}

func TestBacklogReachesRenamedJournals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		left := n.crashed()
		o := left.owners[1]
		if err := left.fs.Rename(o.conf.Dir, o.conf.Dir+".aside"); err != nil {
			t.Fatal(err)
		}
		o.conf.Dir += ".aside"
		left.expectWhole("after a rename")
	})
}

func TestMissingSegmentOfABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		left := n.crashed()
		if err := left.fs.Remove("node/groups/1/log/0000000000000000.seg"); err != nil {
			t.Fatal(err)
		}
		found := left.open()
		defer left.close()
		left.expectEntries("beside a damaged journal", 0, &found[0].State)
		if !found[1].State.Unplaced {
			t.Errorf("the journal counts as whole, with %v", ops(&found[1].State))
		}
	})
}

// A block may have acknowledged bytes that only the segment has. A power cut during a second write could destroy them.
func TestBacklogLeavesEqualBlocksAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		for i, o := range n.owners {
			o.store(n.chains[i].run(1, 10)...) // the journals are no longer active together, so this is in the segment
			time.Sleep(3 * time.Second)
		}
		left := n.crashed()
		left.fs.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && strings.HasSuffix(op.Name, ".seg") {
				t.Errorf("%s is written again at %d", op.Name, op.Off)
			}
			return nil
		})
		if b, err := sharedlog.Read(left.fs, "node"); err != nil || b == nil {
			t.Fatalf("no backlog: %v", err)
		}
		left.expectWhole("after direct writes")
	})
}

// failSegments makes the segments of journal 0 unwritable, and waits until a checkpoint has found that.
func (n *node) failSegments() {
	n.fs.Hook(func(op memfs.Op) error {
		if op.Kind == memfs.Write && strings.HasPrefix(op.Name, "node/groups/0/log") {
			return syscall.EIO
		}
		return nil
	})
	time.Sleep(time.Minute)
	if synctest.Wait(); n.owners[0].failed == nil {
		n.t.Fatal("the journal has not failed")
	}
	_ = n.owners[0].j.Close()
}

// others returns the running node without journal 0.
func (n *node) others() *node {
	return &node{t: n.t, fs: n.fs, log: n.log, owners: n.owners[1:], chains: n.chains[1:]}
}

func TestFailedJournalKeepsItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.failSegments()
		n.others().write(100) // more than the shared log holds
		if time.Sleep(time.Minute); n.log.Stats().Err == nil {
			t.Error("the log does not report that it cannot be cut")
		}
		n.crashed().expectWhole("after a power cut")

		synctest.Wait()
		n.fs.Hook(nil)
		found := n.owners[0].open()
		n.owners[0].failed = nil
		n.expectEntries("opened again", 0, &found.State)
		if time.Sleep(time.Minute); n.log.Stats().Err != nil {
			t.Errorf("the log still reports %v", n.log.Stats().Err)
		}
		n.attach()
	})
}

func TestRemovedJournalReleasesTheSharedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		n.failSegments()
		n.others().write(100)
		if err := n.fs.Rename("node/groups/0", "node/groups/away"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		n.others().attach()

		left := n.onDisk(n.fs.Clone())
		if err := left.fs.Rename("node/groups/away", "node/groups/0"); err != nil {
			t.Fatal(err)
		}
		defer left.close()
		if found := left.open(); !found[0].State.Unplaced {
			t.Errorf("the journal has returned, and counts as whole with %v", ops(&found[0].State))
		}
	})
}

func TestBacklogIsKeptUntilItIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		for _, broken := range []func(*memfs.FS){
			func(fs *memfs.FS) { fs.Fail(memfs.Write, "groups/0/log", syscall.EIO) },
			func(fs *memfs.FS) { fs.Unreadable("node/groups/0/boot", 0, 1<<20) },
		} {
			left := n.crashed()
			broken(left.fs)
			left.openLog(2)
			rest := left.others()
			for i, o := range rest.owners {
				found := o.open()
				rest.expectEntries("beside a failing journal", i, &found.State)
			}
			rest.write(50)
			if s := left.log.Stats(); s.Err == nil || s.Writes > 0 {
				t.Errorf("the log should take no writes, and say why: %+v", s)
			}
			left.crashed().expectWhole("after a second power cut")
			left.fs.Readable()
			time.Sleep(time.Minute)
			rest.attach()
			rest.close()
			left.crashed().expectWhole("after the next attempt")
		}
	})
}

func TestJournalsOutliveAFailingSharedLog(t *testing.T) {
	for _, file := range []string{framesFile, headFile} {
		for _, kind := range []memfs.Kind{memfs.Write, memfs.Sync} {
			synctest.Test(t, func(t *testing.T) {
				n := busyNode(t)
				defer n.close()
				n.fs.Fail(kind, file, syscall.EIO)
				n.write(3)
				if time.Sleep(2 * time.Second); !errors.Is(n.log.Stats().Err, syscall.EIO) {
					t.Errorf("%s: the log reports %v", file, n.log.Stats().Err)
				}
				n.write(1)
				n.crashed().expectWhole("during the failure")
				time.Sleep(10 * time.Second)
				n.attach()
				n.crashed().expectWhole("after the failure")
			})
		}
	}
}

func TestInspectAppliesTheSharedLogInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := busyNode(t)
		defer n.close()
		left := n.crashed()
		left.fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read && op.Kind != memfs.Open {
				return fs.ErrPermission
			}
			return nil
		})
		inspect := func() string {
			var out strings.Builder
			if err := journal.Inspect(left.fs, "node/groups/0", &out); err != nil {
				t.Fatal(err)
			}
			return out.String()
		}
		if out := inspect(); !strings.Contains(out, "5 readable, 0 not") || strings.Contains(out, "DAMAGED") {
			t.Errorf("with the shared log:\n%s", out)
		}
		left.fs.Put(framesFile, nil)
		if out := inspect(); !strings.Contains(out, "the end of this log is unknown") {
			t.Errorf("without the shared log:\n%s", out)
		}
	})
}
