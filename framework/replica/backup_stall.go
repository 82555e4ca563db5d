package replica

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

const backupStallMax = time.Minute

var errBackupStalled = fmt.Errorf("the state machine has written nothing of its state for %s", backupStallMax)

// backupUnlessStalled is the leader's [Group.Backup] for a state machine that may hang. A large state may take any time.
// It borrows no state from a follower, whose progress it could not see.
func backupUnlessStalled(ctx context.Context, g *Group, w io.Writer) (service.SnapshotReport, error) {
	if err := g.barrier.awaitReadIndex(ctx); err != nil {
		return service.SnapshotReport{}, err
	}
	watched, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var report service.SnapshotReport
	var mayWrite atomic.Bool // claimed by the backup before it uses w, or by the caller when it leaves
	mayWrite.Store(true)
	capture := func(write captureFunc) error {
		stall := time.AfterFunc(backupStallMax, func() { cancel(errBackupStalled) })
		defer stall.Stop()
		err := g.a.captures.withState(watched, forOwnBackup, func(ctx context.Context, pw *statefile.PayloadWriter, at engine.Position) error {
			pw.Machine = stallSnapshot{pw.Machine, stall}
			return write(ctx, pw, at)
		})
		if !mayWrite.Swap(false) || watched.Err() != nil {
			return context.Cause(watched)
		}
		return err
	}
	done := make(chan error, 1)
	go func() { // a snapshot that hangs ends only with its state machine
		var err error
		report, err = g.a.archiveOf(w, staging.Backup, false, capture)
		done <- err
	}()
	select {
	case err := <-done:
		return report, err
	case <-watched.Done():
	}
	if mayWrite.Swap(false) {
		return service.SnapshotReport{}, context.Cause(watched)
	}
	err := <-done
	return report, err
}

// stallSnapshot restarts a timer with each write.
type stallSnapshot struct {
	fsm.Snapshot
	timer *time.Timer
}

func (s stallSnapshot) WriteTo(w io.Writer) (int64, error) {
	return s.Snapshot.WriteTo(stallWriter{w, s.timer})
}

type stallWriter struct {
	w     io.Writer
	timer *time.Timer
}

func (s stallWriter) Write(b []byte) (int, error) {
	s.timer.Reset(backupStallMax)
	return s.w.Write(b)
}
