package budget

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

const mib = 1 << 20

// newBudget has so many MiB free of 1,000, in memory and on disk, and reserves of 200.
func newBudget(freeMiB int64) (*Budget, *atomic.Int64) {
	free := new(atomic.Int64)
	free.Store(freeMiB * mib)
	gauge := func() service.Room {
		return service.Room{Limit: "the limit", Size: 1000 * mib, Free: free.Load(), Reserve: 200 * mib}
	}
	return New("n1", gauge, gauge), free
}

func refusal(t *testing.T, b *Budget, p Purpose, s State) error {
	g := b.Begin(t.Context(), p)
	defer g.Release()
	g.Claim(s).Release()
	return context.Cause(g.Context())
}

func TestLargestStateOfEachShare(t *testing.T) {
	for _, c := range []struct {
		purpose       Purpose
		onDisk        bool
		free, largest int64
	}{
		{BackupTest, false, 600, 200}, {UpgradeTrial, false, 600, 400}, {UpgradeTrial, true, 210, 50}, {Upgrade, false, 40, 20},
		{RestoreTrial, false, 0, 1}, {SuspendedTrial, false, 600, 500}, {Shrink, true, 600, 500},
		{Reload, true, 600, 584}, {Reload, true, 20, 10},
	} {
		b, _ := newBudget(c.free)
		tooLarge := refusal(t, b, c.purpose, State{Bytes: c.largest*mib + 1, OnDisk: c.onDisk})
		fits := refusal(t, b, c.purpose, State{Bytes: c.largest * mib, OnDisk: c.onDisk})
		if fits != nil || !errors.Is(tooLarge, engine.ErrNoRoom) || LacksMemory(tooLarge) == c.onDisk {
			t.Errorf("%+v: %v, and with one more byte: %v", c, fits, tooLarge)
		}
	}
}

type abortable chan error

func (a abortable) Abort(cause error) { a <- cause }

func TestReloadIsAbortedOnlyAtItsLimit(t *testing.T) {
	for freeBefore, limit := range map[int64]int64{600: 16, 20: 10} {
		synctest.Test(t, func(t *testing.T) {
			b, free := newBudget(freeBefore)
			before := b.Disk()
			free.Store(800 * mib) // the old files are gone
			g, aborted := b.BeginReload(t.Context(), before), make(abortable, 1)
			defer g.AbortOnShortage(aborted)()
			free.Store(limit * mib)
			time.Sleep(time.Second)
			if len(aborted) > 0 || b.borrowers.Load() > 0 {
				t.Fatalf("with %d MiB left, it is aborted or borrows memory", limit)
			}
			free.Add(-1)
			if err := <-aborted; !IsShortage(err) {
				t.Error(err)
			}
		})
	}
}

func TestOnlyAKnownSizeIsRefused(t *testing.T) {
	b, _ := newBudget(300)
	large, plugin := State{Bytes: 900 * mib}, State{Bytes: 900 * mib, InPlugin: true}
	if err := errors.Join(refusal(t, b, Decided, large), refusal(t, b, Upgrade, plugin), refusal(t, New("", nil, nil), Upgrade, large)); err != nil {
		t.Error(err)
	}
	const want = "needs about 900 MiB: 300 MiB of 1000 MiB are free, and it needs 200 MiB in reserve"
	if err := refusal(t, b, RestoreTrial, plugin); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v", err)
	}
}

func TestTwoLoadsDoNotCountOnTheSameSpace(t *testing.T) {
	b, _ := newBudget(600)
	state := State{Bytes: 201 * mib}
	first := b.Begin(t.Context(), Decided).Claim(state)
	if refusal(t, b, Upgrade, state) == nil {
		t.Error("both are admitted")
	}
	_, _ = first.Write(make([]byte, 2*mib)) // the gauge would show these
	if err := refusal(t, b, Upgrade, state); err != nil {
		t.Error(err)
	}
}

func TestFastLoadDoesNotOutrunTheMeasurements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // no time passes
		b, free := newBudget(600)
		claim, chunk := b.Begin(t.Context(), Upgrade).Claim(State{}), make([]byte, mib)
		for free.Add(-mib) >= 200*mib-checkEveryBytes {
			if _, err := claim.Write(chunk); IsShortage(err) {
				return
			}
		}
		t.Error("the load goes on in the reserve")
	})
}

func TestFailureOnAFullDiskIsAShortageUntilRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, free := newBudget(600)
		open, decided := b.Begin(t.Context(), Upgrade), b.Begin(t.Context(), Upgrade)
		decided.Release()
		free.Store(0)
		if a, b := open.Blame(io.ErrShortWrite), decided.Blame(io.ErrShortWrite); !IsShortage(a) || b != io.ErrShortWrite {
			t.Errorf("got %v, and after the release %v", a, b)
		}
	})
}

func TestOnePlaybackAtATime(t *testing.T) {
	b, _ := newBudget(600)
	first := b.Begin(t.Context(), Playback)
	for range 2 {
		if err := refusal(t, b, Playback, State{}); !errors.Is(err, engine.ErrBusy) {
			t.Errorf("beside another: %v", err)
		}
	}
	first.Release()
	if err := refusal(t, b, Playback, State{}); err != nil {
		t.Error(err)
	}
}

func TestOnlyUnattendedWorkSparesTheMemoryForSnapshots(t *testing.T) {
	b := New("n1", func() service.Room {
		return service.Room{Size: 1000 * mib, Free: 600 * mib, Reserve: 590 * mib, ForSnapshots: 400 * mib}
	}, nil)
	if err := refusal(t, b, Upgrade, State{Bytes: 400 * mib}); err != nil {
		t.Error(err)
	}
	if refusal(t, b, BackupTest, State{Bytes: 10 * mib}) == nil {
		t.Error("the test of a backup is admitted")
	}
}

func TestBorrowedMemoryIsNoShortage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := service.Room{Size: 256 * mib, Free: 100 * mib, Reserve: 160 * mib, ForSnapshots: 96 * mib}
		b := New("n1", func() service.Room { return memory }, nil)
		g := b.Begin(t.Context(), UpgradeTrial)
		during := b.Discount(memory)
		g.Release()
		time.Sleep(2 * returnedWithin)
		if after := b.Discount(memory); during.Reserve != 32*mib || after != memory {
			t.Errorf("during the work %+v, and after it %+v", during, after)
		}
	})
}
