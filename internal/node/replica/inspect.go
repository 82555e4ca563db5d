package replica

import (
	"cmp"
	"context"
	"io"
	"sort"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/inspect"
	"github.com/diarchy/diarchy/internal/node/replica/internal/recorder"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
	"github.com/diarchy/diarchy/storage"
)

// State returns a part of this replica's state (see service.Service.State).
func (g *Group) State(ctx context.Context, q service.StateQuery) (service.State, error) {
	return g.inspector.State(ctx, q)
}

// Select runs a statement on this replica's state machine (see service.Service.Select).
func (g *Group) Select(ctx context.Context, q service.SelectQuery) (service.Selection, error) {
	turns.NoteUse(g.cfg.Neighbours)
	return g.inspector.Select(ctx, q)
}

// Activity returns what this replica's state machine has done lately (see service.Service.Activity).
func (g *Group) Activity(ctx context.Context, q service.ActivityQuery) service.Activity {
	return g.inspector.Activity(ctx, q)
}

func newInspector(g *Group) *inspect.Inspector {
	s := g.a.shared
	return inspect.New(inspect.Config{
		Ctx: s.ctx, Group: s.cfg.Identity.Name,
		Handle: s.handle, Progress: s.progress, Recorder: &s.recorder, Tail: s.tail, Events: s.events, Calls: s.calls,
		Staged: s.staged, TempBudget: s.cfg.TempBudget, Launcher: s.launcher,
		AwaitReadIndex: func(ctx context.Context) error { return cmp.Or(g.barrier.awaitReadIndex(ctx), checkVotersAgree(s)) },
		Status:         g.Status, CheckFresh: g.freshness.checkInspection, IsLowOnDisk: s.cfg.shortOf(service.Disk), OnCorruption: s.noteCorruption,
		OpenHaltedCommand: func(number uint64) (io.ReadCloser, error) { return storage.Open(s.dataDir.FS, s.commandFile(number)) },
		WithSessions: func(f func(*sessions.Table)) {
			s.queue.Do(func(a *applier) {
				if a == nil {
					f(nil)
				} else {
					f(a.st.sessions)
				}
			})
		},
		Capture: func(ctx context.Context, f func(context.Context, *statefile.PayloadWriter, engine.Position) error) error {
			return s.captures.withState(ctx, forInspection, f)
		},
		RefuseCapture: s.refusesCaptureFor, CaptureTook: s.captures.took, SnapshotsFail: s.snapshotsFail,
	})
}

// refusesCaptureFor returns why an inspection is not worth a new capture, or nil.
func (s *shared) refusesCaptureFor(q service.StateQuery) error {
	if opened, _ := s.handle.OpenedAs(); opened.Capabilities.SQL {
		return nil
	}
	if f := s.snapshotFailures.last.Load(); f != nil { // each try may kill the state machine
		return f.refusal(s.cfg.Identity.Name)
	}
	if q.Unasked && s.captures.areLong() && !s.captures.borrower.applies() && s.life().Halt() == nil {
		return engine.ErrConflict.Because("a capture would stop this group for about %s, because it has no other replica: 'diarchy group state %s' takes one all the same",
			s.captures.took().Round(100*time.Millisecond), s.cfg.Identity.Name)
	}
	return nil
}

// recordResults records the last of the batch's first n results, for inspection.
func (a *applier) recordResults(n int) {
	b := &a.batch
	for i := max(b.doneResults, n-recorder.Commands); i < n && b.positions[i] > a.machineStoredTo; i++ {
		var by fsm.Caller
		if own := sort.Search(len(b.steps), func(k int) bool { return b.steps[k].result > i }) - 1; own >= 0 {
			if s := &b.steps[own]; s.result == i && s.verdict == sessions.Execute && s.session != nil {
				by = fsm.Caller{ID: s.session.Caller, Name: s.session.Name}
			}
		}
		a.recorder.Note(b.entries[i].Index, by, &b.results[i])
	}
}

// listenToMachine is called for each new state machine. A plugin's state machine passes its output on.
func (a *applier) listenToMachine() {
	speaker := a.recorder.NewSpeaker(fsmhandle.BuildOf(&a.opened), a.progress.Position())
	if m, ok := a.machine.(interface {
		OnOutput(func(text string, crash bool))
	}); ok {
		m.OnOutput(speaker.Say)
	}
}
