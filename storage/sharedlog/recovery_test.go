package sharedlog

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
)

// These tests show when a log that has failed takes writes again.

func TestFailedLogWaitsForItsWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		w, id := r.writer()
		r.append(w, "acknowledged")
		r.disk.Fail(memfs.Write, "frames", syscall.EIO)
		tryAppend(w, "fails")
		time.Sleep(3 * retryEvery)
		r.expectDurable(id, "acknowledged")

		w.Flushed()
		time.Sleep(3 * retryEvery)
		r.append(w, "after the failure")
		r.expectDurable(id, "after the failure")
	})
}

// The head was computed for an empty log. If its write ended the failure, the next frame would follow a gap.
func TestFrameFailsWhileTheHeadIsWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		w, _ := r.writer()
		gate := make(chan struct{})
		r.disk.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && op.Name == headPath(nodeDir) {
				<-gate
			}
			return nil
		})
		r.append(w, "flushed")
		w.Flushed()
		time.Sleep(2 * headEvery)
		r.disk.Fail(memfs.Write, "frames", syscall.EIO)
		tryAppend(w, "fails")
		close(gate)
		synctest.Wait()
		if tryAppend(w, "follows the gap") {
			t.Error("the log takes a write before it is cut behind the failed frame")
		}
		r.afterPowerCuts(func(*Backlog) {})
	})
}

// The log is empty when it fails, so the retry has nothing to change in the head.
func TestLogWorksAgainAfterAFailedErasure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		w, id := r.writer()
		r.append(w, "flushed")
		w.Flushed()
		r.disk.Fail(memfs.Write, "frames", syscall.EIO)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := r.Erase(ctx); !errors.Is(err, syscall.EIO) {
			t.Fatalf("Erase returns %v", err)
		}
		time.Sleep(3 * retryEvery)
		r.append(w, "after the failure")
		r.expectDurable(id, "after the failure")
	})
}

// If the log were cut in memory only, new frames would overwrite those that the stored head still needs.
func TestLogIsNotCutWhileTheHeadCannotBeWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), func(c *Config) { c.FileBytes = 2 * block }).open()
		w, _ := r.writer()
		r.disk.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && op.Name == headPath(nodeDir) {
				return syscall.EIO
			}
			return nil
		})
		r.append(w, "fills the log")
		w.Flushed()
		time.Sleep(3 * retryEvery)
		if tryAppend(w, "overwrites it") || !errors.Is(r.Stats().Err, syscall.EIO) {
			t.Errorf("the log takes a write, or reports %v", r.Stats().Err)
		}
		r.afterPowerCuts(func(*Backlog) {})
	})
}
