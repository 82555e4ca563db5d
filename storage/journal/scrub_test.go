package journal_test

import (
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

const firstScrub = 10 * time.Minute

// scrubbed runs f with a journal of three segments and a snapshot of three pieces. Its scrubber
// waits at least a second after each read.
func scrubbed(t *testing.T, f func(t *testing.T, o *owner, fs *memfs.FS)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.conf.ScrubBytes, o.conf.SegmentBytes = 8000, 512<<10
		o.open()
		defer o.close()
		o.store(newChain().run(150, 8000)...)
		o.takeSnapshot(5, make([]byte, 150_000))
		f(t, o, fs)
	})
}

func TestScrubberReadsEverythingInSmallSteps(t *testing.T) {
	scrubbed(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		var total atomic.Int64
		fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read {
				return nil
			}
			total.Add(int64(op.Len))
			if op.Len > 256<<10 {
				t.Errorf("a read of %d bytes", op.Len)
			}
			return nil
		})
		before := fs.Count(memfs.Read)
		time.Sleep(firstScrub + 5*time.Minute)
		synctest.Wait()
		if n := fs.Count(memfs.Read) - before; n > 10 || total.Load() < 150*8000+150_000 || len(o.damaged) > 0 {
			t.Errorf("%d reads of %d bytes found damage in %v", n, total.Load(), o.damaged)
		}
	})
}

func TestScrubberEndsWithTheJournal(t *testing.T) {
	for _, part := range []string{".seg", ".snap"} {
		scrubbed(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			reading := make(chan struct{}, 100)
			fs.Hook(func(op memfs.Op) error {
				if op.Kind == memfs.Read && strings.HasSuffix(op.Name, part) {
					reading <- struct{}{}
				}
				return nil
			})
			<-reading
			o.close()
			if n := len(reading); n > 0 {
				t.Errorf("%s: %d more reads without a pause", part, n)
			}
		})
	}
}

// The scrubber's read fails, because the file is closed.
func TestScrubberIgnoresWhatIsTrimmedMeanwhile(t *testing.T) {
	for _, part := range []string{".seg", ".snap"} {
		scrubbed(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			var trimmed atomic.Bool
			fs.Hook(func(op memfs.Op) error {
				if op.Kind != memfs.Read || !strings.HasSuffix(op.Name, part) || trimmed.Swap(true) {
					return nil
				}
				o.store(vsr.Write{Kind: vsr.WriteTrim, Op: 150, Snapshot: snapshotOf(6, nil)})
				return os.ErrClosed
			})
			time.Sleep(firstScrub + 5*time.Minute)
			synctest.Wait()
			if !trimmed.Load() || len(o.damaged)+len(o.lostSnaps) > 0 {
				t.Errorf("%s: trimmed %t; damage in the ops %v and the snapshots %v", part, trimmed.Load(), o.damaged, o.lostSnaps)
			}
		})
	}
}

func TestScrubberReadsAroundKnownDamage(t *testing.T) {
	scrubbed(t, func(t *testing.T, o *owner, fs *memfs.FS) {
		w := (&writtenLog{fs: fs}).locate()
		bad := w.at[1]
		var failures atomic.Int64
		fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read || op.Name != seg0 || op.Off > bad || op.Off+int64(op.Len) <= bad {
				return nil
			}
			failures.Add(1)
			return syscall.EIO
		})
		time.Sleep(time.Hour)
		synctest.Wait()
		if !slices.Equal(o.damaged, []vsr.Op{2}) || failures.Load() != 2 {
			t.Errorf("damage in %v, after %d failed reads", o.damaged, failures.Load())
		}
	})
}

func TestScrubberPassesALogThatIsAllDamaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := write(t, 100, 1).closed()
		w.flip(0, inBody)
		w.o.conf.ScrubBytes = 0
		w.o.open()
		defer w.o.close()
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(w.o.damaged) > 0 {
			t.Errorf("known damage is reported again: %v", w.o.damaged)
		}
	})
}
