package window_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/protocol/window"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestEnterWaitsForTheOldestInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := window.New(3)
		enter := func(want, wantAcked uint64) {
			t.Helper()
			if seq, acked, err := w.Enter(t.Context(), nil); seq != want || acked != wantAcked || err != nil {
				t.Fatalf("got number %d, acked below %d, %v; want %d and %d", seq, acked, err, want, wantAcked)
			}
		}
		enter(1, 1)
		enter(2, 1)
		enter(3, 1)
		w.Leave(2) // command 1 is still in flight
		if w.HasRoom() {
			t.Fatal("HasRoom is true for a full window")
		}
		entered := make(chan struct{})
		go func() {
			defer close(entered)
			enter(4, 3)
		}()
		synctest.Wait()
		select {
		case <-entered:
			t.Fatal("Enter returned although the window is full")
		default:
		}
		w.Leave(1)
		<-entered
		enter(5, 3)
	})
}

func TestEndWakesAllWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := window.New(1)
		if _, _, err := w.Enter(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		if _, _, err := w.Enter(gone, nil); !errors.Is(err, context.Canceled) {
			t.Errorf("with an ended context: %v", err)
		}
		closed := make(chan struct{})
		close(closed)
		if _, _, err := w.Enter(t.Context(), closed); !errors.Is(err, window.ErrClosed) {
			t.Errorf("with a closed owner: %v", err)
		}
		why, got := errors.New("over"), make(chan error, 3)
		for range 3 {
			go func() { _, _, err := w.Enter(t.Context(), nil); got <- err }()
		}
		synctest.Wait()
		w.End(why)
		w.End(errors.New("again"))
		for range 3 {
			if err := <-got; !errors.Is(err, why) {
				t.Errorf("a waiting Enter returned %v", err)
			}
		}
	})
}

func TestLongQueueSendsOnlyWhatCanFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := window.New(4)
		var callers sync.WaitGroup
		var succeeded, expired atomic.Int32
		for range 3000 { // three times the capacity
			callers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				seq, _, err := w.Enter(ctx, nil)
				if err != nil {
					return
				}
				defer w.Leave(seq)
				if time.Sleep(120*time.Millisecond - time.Microsecond); ctx.Err() == nil {
					succeeded.Add(1)
				} else {
					expired.Add(1)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		if callers.Wait(); succeeded.Load() < 1000 || expired.Load() > 0 {
			t.Errorf("%d commands succeeded, and %d expired in flight", succeeded.Load(), expired.Load())
		}
	})
}
