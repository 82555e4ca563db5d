package journal_test

import (
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// These tests are about the segments that the janitor prepares.

func TestPlainLogGetsNewSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(t, memfs.New())
		o.conf.Plain = true
		if err := journal.FormatPlain(o.conf, nil); err != nil {
			t.Fatal(err)
		}
		o.open()
		defer o.close()
		synctest.Wait()
		if ready := o.j.Stats().Ready; ready != 1 {
			t.Fatalf("%d segments are prepared", ready)
		}
		o.store(newChain().run(30, 3000)...)
		if s := o.j.Stats(); s.Segments < 3 {
			t.Errorf("the log has %d segments", s.Segments)
		}
	})
}

// Open reads only the last segments past the system's cache, and counts on this limit to find them.
func TestLongPipelinePreparesFewSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(t, memfs.New())
		o.conf.PipelineMax = 100
		o.format().open()
		defer o.close()
		synctest.Wait()
		if ready := o.j.Stats().Ready; ready != 8 {
			t.Errorf("%d segments are prepared", ready)
		}
	})
}

// A power cut leaves such a file if it comes before the space is allocated. A segment of size 0 would share its name
// with the next one, and a trim would remove that.
func TestEmptyUnfinishedFileIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		fs.Put("r/log/0000000000100000.tmp", nil)
		o.open()
		for _, w := range newChain().run(3, 8<<10) {
			o.store(w) // a segment has room for one such write
		}
		o.store(vsr.Write{Kind: vsr.WriteTrim, Op: 2})
		time.Sleep(2 * time.Minute) // the files of trimmed segments are removed
		o.close()
		found := o.open()
		defer o.close()
		if got := ops(&found.State); !slices.Equal(got, []int{2, 3}) {
			t.Errorf("found %v", got)
		}
	})
}

func TestSegmentThatCannotBeCreatedIsNoFullDisk(t *testing.T) {
	for _, lasts := range []time.Duration{2 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			o, fs := formatted(t)
			o.open()
			defer o.j.Close()
			synctest.Wait()
			fs.Hook(func(op memfs.Op) error {
				if op.Kind == memfs.Open {
					return syscall.EMFILE
				}
				return nil
			})
			o.store(newChain().run(3, 8<<10)...)
			time.Sleep(lasts)
			isFull := o.j.Stats().Full
			fs.Hook(nil)
			time.Sleep(time.Minute)
			o.mu.Lock()
			defer o.mu.Unlock()
			if isFull || errors.Is(o.failed, syscall.EMFILE) != (lasts == time.Minute) {
				t.Errorf("after %s without descriptors: full: %t, failure: %v", lasts, isFull, o.failed)
			}
		})
	}
}
