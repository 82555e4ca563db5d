package replica

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// A crampedTalker needs crampedBytes of free disk to load a snapshot.
type crampedTalker struct {
	*talker
	free, overflows atomic.Int64
}

const crampedBytes = 1000

func (m *crampedTalker) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if m.free.Load() < crampedBytes {
		m.overflows.Add(1)
		return syscall.ENOSPC
	}
	return m.talker.Restore(ctx, info, r)
}

func TestReplayForLostEventsWaitsForDiskSpace(t *testing.T) {
	var m crampedTalker
	consuming(t, func(r *rig, inner *talker) {
		m.talker, inner.can.Durable, r.cfg.Dir = inner, true, t.TempDir()
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return &m, nil }
		r.cfg.MachineBudget = budget.New("n1", nil, func() service.Room { return service.Room{Size: 1 << 30, Free: m.free.Load()} })
	}, func(t *testing.T, r *talkRig) {
		r.say(0, "emit a 1")
		r.snapshot()
		r.say(0, "emit b 1")
		var dir string
		r.onApplier(func(a *applier) { dir = a.machineDir })
		r.must(os.WriteFile(filepath.Join(dir, "state.db"), make([]byte, crampedBytes), 0o600))
		r.must(os.RemoveAll(filepath.Join(r.cfg.Dir, emittedDir)))
		r.onApplier(func(a *applier) { a.machineLost(errEndedIdle) })
		time.Sleep(time.Minute)
		synctest.Wait()
		if said := r.g.Status().Machine.Err; m.overflows.Load() != 1 || !strings.Contains(said, dir) {
			t.Errorf("the disk was filled %d times, and the status says %q", m.overflows.Load(), said)
		}
		m.free.Store(crampedBytes)
		time.Sleep(time.Minute)
		r.expectBacklog("a b")
	})
}
