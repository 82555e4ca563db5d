package sharedlog

import (
	"bytes"
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
)

// The log looks empty while its first frame waits for the goroutine that writes frames. So the test starts that one late.
func TestErasureWaitsForAFrameThatIsNotWrittenYet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil)
		r.background.Go(r.keepHead)
		r.background.Go(r.runCheckpoints)
		defer r.Close()
		w, id := r.writer()
		isDurable, erased := make(chan bool, 1), make(chan error, 1)
		go func() { isDurable <- tryAppend(w, "secret") }()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		go func() { erased <- r.Erase(ctx) }()
		synctest.Wait()

		r.background.Go(r.writeFrames)
		if !<-isDurable {
			t.Fatalf("the write has failed: %+v", r.Stats())
		}
		time.Sleep(time.Minute)
		r.expectDurable(id, "secret")
		w.Flushed()
		if err := <-erased; err != nil || bytes.Contains(r.disk.Bytes(logPath(nodeDir)), []byte("secret")) {
			t.Errorf("the write is not erased: %v", err)
		}
	})
}

// A busy log would never become empty. And a frame that is written during the overwriting would be lost.
func TestNoWritesUntilTheErasureHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		w, _ := r.writer()
		r.append(w, "secret")
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _ = r.Erase(ctx) }()
		synctest.Wait()
		if tryAppend(w, "while the log is emptied") {
			t.Error("the log takes a write while it is emptied")
		}
		gate := make(chan struct{})
		r.disk.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Write && op.Name == logPath(nodeDir) {
				<-gate
			}
			return nil
		})
		w.Flushed()
		time.Sleep(time.Minute)
		cancel()
		synctest.Wait()
		time.AfterFunc(time.Minute, func() { close(gate) })
		if tryAppend(w, "while the log is overwritten") {
			t.Error("the log takes a write during an erasure whose caller has given up")
		}
		<-gate
	})
}

// The frames of an earlier session stay as long as they cannot be applied.
func TestErasureWaitsForTheInheritedBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		canApply := make(chan struct{}, 1)
		disk := diskWithHead(t, head{session: 5, size: block}.encode())
		disk.Put(logPath(nodeDir), []byte("secret"))
		r := newRig(t, disk, func(c *Config) {
			c.Apply = func(*Backlog) error {
				if len(canApply) == 0 {
					return syscall.EIO
				}
				return nil
			}
		}).open()
		erase := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return r.Erase(ctx)
		}
		if erase() == nil {
			t.Error("Erase returns nil before the backlog is applied")
		}
		canApply <- struct{}{}
		if err := erase(); err != nil || bytes.Contains(disk.Bytes(logPath(nodeDir)), []byte("secret")) {
			t.Errorf("the frames are not removed: %v", err)
		}
	})
}

func TestErasureWithoutASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := newRig(t, memfs.New(), nil).open().Erase(ctx); err != nil {
			t.Error(err)
		}
	})
}
