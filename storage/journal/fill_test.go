package journal_test

import (
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
)

// TestZerosBeforeEntries: a background goroutine (the janitor) writes zeros to new segments. The log
// must not use a segment before this is done, because the zeros could replace durable entries.
func TestZerosBeforeEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		o := newOwner(t, journal.Reserving(fs))
		o.conf.SegmentFirst, o.conf.SegmentBytes = 32<<10, 32<<10
		o.format()
		begun, goOn := make(chan struct{}), make(chan struct{})
		filling := false
		fs.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && op.Off == 4096 && op.Len > 20<<10 && strings.Contains(op.Name, "log") && !filling {
				filling = true
				close(begun)
				<-goOn
			}
			return nil
		})
		o.open()
		<-begun
		c := newChain()
		ws := c.run(12, 3000) // more than the first segment holds
		for i := range ws {
			o.append(ws[i])
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if o.durable == o.ticket {
			t.Error("the log uses a segment to which zeros are being written")
		}
		close(goOn)
		o.store(c.run(1, 1)...)
		o.close()
		if found := o.open(); len(found.State.Slots) != 13 || found.Report.Damaged > 0 {
			t.Errorf("found %d entries: %+v", len(found.State.Slots), found.Report)
		}
		o.close()
	})
}

// TestCreate: Create has the same result as Format and Open. It writes little and syncs seldom, because
// a node may create thousands of groups.
func TestCreate(t *testing.T) {
	for _, memory := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o := newOwner(t, memfs.New())
			o.conf.Memory = memory
			want := o.format().open()
			o.close()

			fs := memfs.New()
			o = o.onDisk(journal.Reserving(fs))
			var written atomic.Int64
			fs.Hook(func(op memfs.Op) error {
				if op.Kind == memfs.Write {
					written.Add(int64(op.Len))
				}
				return nil
			})
			j, found, err := journal.Create(o.conf, record(1))
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // the journal creates two log files in the background, with two syncs each
			if n := fs.Count(memfs.Sync) + fs.Count(memfs.SyncDir); n > 12 || written.Load() > 16<<10 {
				t.Errorf("%d syncs, and %d bytes written", n, written.Load())
			}
			found.Report.Took, want.Report.Took = 0, 0
			if !reflect.DeepEqual(found, want) {
				t.Errorf("created %+v, opened %+v", found, want)
			}
			o.j = j
			if !memory {
				o.store(newChain().run(20, 300)...)
			}
			o.close()
			if again := o.open(); again.Boot != 2 || !memory && len(again.State.Slots) != 20 {
				t.Errorf("found %+v", again)
			}
			o.close()
			if _, _, err := journal.Create(o.conf, record(1)); err == nil {
				t.Error("a directory with a replica was created again")
			}
		})
	}
}
