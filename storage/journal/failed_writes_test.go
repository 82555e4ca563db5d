package journal_test

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The writer's goroutine outlives a failure in the method Now, and still owes a mark for the first entry.
func TestNoMarkAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.open()
		c := newChain()
		o.store(c.run(1, 100)...)
		synctest.Wait()
		fs.Fail(memfs.Sync, ".seg", syscall.EIO)
		if done, err := o.j.Now(c.run(1, 100)); !done || !errors.Is(err, syscall.EIO) {
			t.Errorf("Now returns %t, %v", done, err)
		}
		writes := fs.Count(memfs.Write)
		time.Sleep(time.Minute)
		_ = o.j.Close()
		if n := fs.Count(memfs.Write) - writes; n != 0 {
			t.Errorf("%d writes after the failure", n)
		}
	})
}

func TestFailedHealIsNotDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := write(t, 100, 3).closed()
		w.flip(1, inBody)
		w.o.open()
		defer w.o.j.Close()
		w.fs.Fail(memfs.Write, "boot", syscall.EIO)
		heal := w.o.append(vsr.Write{Kind: vsr.WriteHeal})
		synctest.Wait()
		if !errors.Is(w.o.failed, syscall.EIO) || w.o.durable >= heal {
			t.Errorf("the failure is %v, and ticket %d is durable", w.o.failed, w.o.durable)
		}
	})
}

func TestNoRoomForTheFirstSegment(t *testing.T) {
	o, fs := formatted(t)
	fs.Space(0)
	if _, _, err := journal.Open(o.conf); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Open returns %v", err)
	}
	fs.Space(-1)
	o.open()
	o.store(newChain().run(1, 100)...)
	o.close()
}
