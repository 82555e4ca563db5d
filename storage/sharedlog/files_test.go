package sharedlog

import (
	"errors"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// One log would create the files anew, and another would remove them as an earlier session's.
func TestOtherLogsLeaveTheFilesAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		creates, r := newRig(t, disk, nil).open(), newRig(t, disk, nil).open()
		w, id := r.writer()
		r.append(w, "acknowledged")
		creates.tryWriter()
		removes := newRig(t, disk, nil).open()
		for _, other := range []*rig{creates, removes} {
			if err := other.Stats().Err; !errors.Is(err, storage.ErrLocked) {
				t.Errorf("another log reports %v", err)
			}
		}
		r.expectDurable(id, "acknowledged")
	})
}

// A power cut may bring the head back. Without its frames, it would be reported as damage.
func TestFramesStayUntilTheHeadIsDurablyRemoved(t *testing.T) {
	for _, kind := range []memfs.Kind{memfs.Remove, memfs.SyncDir} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, memfs.New(), nil).open()
			w, _ := r.writer()
			w.Close()
			r.disk.Fail(kind, nodeDir, syscall.EIO)
			if err := r.close(); !errors.Is(err, syscall.EIO) {
				t.Errorf("Close returns %v", err)
			}
			r.afterPowerCuts(func(*Backlog) {})
		})
	}
}

// The writer's journal has not closed in time, because its disk hangs.
func TestCloseKeepsTheFilesForAnOpenWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		withoutSession := newRig(t, r.disk, nil).open()
		w, id := r.writer()
		r.append(w, "acknowledged")
		if err := errors.Join(r.close(), withoutSession.close()); err != nil {
			t.Error(err)
		}
		if tryAppend(w, "late") {
			t.Error("the closed log takes a write")
		}
		r.expectDurable(id, "acknowledged")
	})
}

func TestEachStepOfTheCreationFails(t *testing.T) {
	for step, hasFailed := int64(1), true; hasFailed; step++ {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, memfs.New(), nil).open()
			var steps atomic.Int64
			r.disk.Hook(func(memfs.Op) error {
				if steps.Add(1) == step {
					return syscall.EIO
				}
				return nil
			})
			w, id := r.tryWriter()
			r.disk.Hook(nil)
			hasFailed = steps.Load() >= step
			if hasFailed && (id != ID{} || tryAppend(w, "too early")) {
				t.Errorf("a session begins although step %d has failed", step)
			}
			time.Sleep(2 * retryEvery)
			w, id = r.writer()
			r.append(w, "acknowledged")
			r.expectDurable(id, "acknowledged")
		})
	}
}

// To say that there is no log, or that it is damaged, would give up the only copy of its writes.
func TestFileThatCannotBeOpened(t *testing.T) {
	for _, name := range []string{headPath(nodeDir), logPath(nodeDir)} {
		disk := diskWithHead(t, head{session: 5, size: block}.encode())
		disk.Fail(memfs.Open, filepath.ToSlash(name), syscall.EMFILE)
		if _, err := Read(disk, nodeDir); !errors.Is(err, syscall.EMFILE) {
			t.Errorf("%s: Read returns %v", name, err)
		}
	}
}
