package enginekit_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func newLifecycle(end func() error) *enginekit.Lifecycle {
	return enginekit.NewLifecycle("test", slog.New(slog.DiscardHandler), end)
}

func TestCloseEndsAReplicaOnce(t *testing.T) {
	ends := 0
	l := newLifecycle(func() error { ends++; return nil })
	if err := l.CheckRunning(); err != nil || l.HasStopped() {
		t.Fatalf("before Close: %v", err)
	}
	for range 2 {
		if err := l.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	<-l.Done()
	if err := l.CheckRunning(); !errors.Is(err, engine.ErrStopped) || l.Context().Err() == nil || ends != 1 || l.Cause() != nil {
		t.Errorf("after Close: %v, ended %d times, cause %v", err, ends, l.Cause())
	}
}

func TestStatusSaysWhyAReplicaStopped(t *testing.T) {
	l := newLifecycle(func() error { return errors.New("and the log did not close") })
	l.Stop(errors.New("disk on fire"))
	l.Stop(errors.New("a later trouble"))
	<-l.Stopping()
	if err := l.CheckRunning(); !errors.Is(err, engine.ErrStopped) || !strings.Contains(err.Error(), "disk on fire") {
		t.Errorf("CheckRunning: %v", err)
	}
	if err := l.Close(t.Context()); err != nil {
		t.Errorf("Close repeats the error from the status: %v", err)
	}
	if why := l.WhyStopped(); why != engine.ErrStopped {
		t.Errorf("after Close: %v", why)
	}
}

func TestCloseReturnsStorageErrors(t *testing.T) {
	broken := errors.New("the log did not close")
	if err := newLifecycle(func() error { return broken }).Close(t.Context()); !errors.Is(err, broken) {
		t.Errorf("Close: %v", err)
	}
}

func TestCloseDoesNotWaitForAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		returns := make(chan struct{})
		l := newLifecycle(func() error { <-returns; return nil })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close while the disk hangs: %v", err)
		}
		close(returns)
		if err := l.Close(t.Context()); err != nil {
			t.Errorf("Close once more: %v", err)
		}
	})
}

func TestOneChangeAtATime(t *testing.T) {
	l := newLifecycle(func() error { return nil })
	release, err := l.BeginChange()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := l.BeginChange(); !errors.Is(err, engine.ErrChangeInProgress) {
		t.Errorf("a second change: %v", err)
	}
	release()
	if release, err = l.BeginChange(); err != nil {
		t.Fatalf("after the first: %v", err)
	}
	release()
	l.Stop(nil)
	if _, err := l.BeginChange(); !errors.Is(err, engine.ErrStopped) {
		t.Errorf("after the end: %v", err)
	}
}

func TestChangedIgnoresPositions(t *testing.T) {
	l := newLifecycle(func() error { return nil })
	s := engine.Status{Role: engine.RoleLeader, Term: 2, Leader: "a"}
	changed := l.Changed()
	if !l.NotifyChanged(&s) {
		t.Error("NotifyChanged ignored a new leader")
	}
	select {
	case <-changed:
	default:
		t.Error("Changed's channel is open after a change")
	}
	changed = l.Changed()
	s.Last, s.Commit = 10, 9
	if l.NotifyChanged(&s) {
		t.Error("NotifyChanged reported a new position")
	}
	select {
	case <-changed:
		t.Error("Changed's channel is closed without a change")
	default:
	}
}

func TestNotLeaderNamesTheLeader(t *testing.T) {
	l := newLifecycle(func() error { return nil })
	err := l.NotLeader(&engine.Status{Leader: "b"}, "it hands over")
	if !errors.Is(err, engine.ErrNotLeader) || err.Leader != "b" || !strings.Contains(err.Message, "it hands over") {
		t.Errorf("a follower answers %+v", err)
	}
	if err := l.NotLeader(&engine.Status{Role: engine.RoleStopped, Leader: "b"}, ""); !errors.Is(err, engine.ErrStopped) {
		t.Errorf("a stopped replica answers %+v", err)
	}
	if engine.ErrNotLeader.Leader != "" {
		t.Error("NotLeader has modified engine.ErrNotLeader")
	}
}
