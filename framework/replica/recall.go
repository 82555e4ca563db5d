package replica

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/timeline"
	"github.com/diarchy/diarchy/framework/service"
)

// A Recall says whether a point lies in a replica's past.
type Recall = timeline.Verdict

// The values of a Recall.
const (
	// PastUnknown: the replica no longer has the entries that would tell.
	PastUnknown = timeline.Unknown
	PastOwn     = timeline.Same
	PastForeign = timeline.Differs
)

// CatchUp returns once a quorum has confirmed that this replica leads, and it has applied all that was committed
// before the call. Until then, a point of the group's own past may seem foreign.
func (f *Feed) CatchUp(ctx context.Context, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	committed, err := f.group.a.confirmLeader(ctx)
	if err != nil {
		return err
	}
	if err := f.group.a.progress.WaitAt(ctx, committed); err != nil {
		return engine.ErrBusy.Because("the leader has not executed its log yet")
	}
	return nil
}

// Applied returns the point that the replica has reached.
func (f *Feed) Applied() service.LogPoint {
	at, number, now, _ := f.group.a.progress.Get()
	return service.LogPoint{Position: at, Number: number, Time: now}
}

// Recalls compares a point with this replica's past. The entries after the position "hint" are likely to tell.
func (f *Feed) Recalls(ctx context.Context, p service.LogPoint, hint engine.Position) (Recall, error) {
	now := f.Applied()
	if p.Position > now.Position || p.Number > now.Number {
		return PastForeign, nil
	}
	verdict, err := f.compare(ctx, p, now, hint)
	if err == nil && verdict == PastForeign && f.aheadTo(ctx, p) != 0 {
		return PastOwn, nil
	}
	return verdict, err
}

var errFirstEntry = errors.New("the first entry is enough")

// aheadTo returns the position of the entry after a point, if the point has that entry's time, and else 0.
func (f *Feed) aheadTo(ctx context.Context, p service.LogPoint) (at engine.Position) {
	look := func(e *engine.Entry) bool {
		if timeline.RunsAhead(p, e) {
			at = e.Position
		}
		return false
	}
	err := f.eachEntry(ctx, p.Position, f.Applied().Position, func(e *engine.Entry) error { look(e); return errFirstEntry })
	if err == nil { // the applier may still wait at that entry
		_, _ = f.group.consensus.scan(p.Position+1, look) // without the entry, nothing speaks for the point
	}
	return at
}

// compare is Recalls for a point that is not beyond the present one.
func (f *Feed) compare(ctx context.Context, p, now service.LogPoint, hint engine.Position) (Recall, error) {
	switch {
	case p.Position == now.Position:
		return timeline.From(now).Judge(p), nil
	case p.Position == f.reached.Position && f.reached.Time == 0: // the leader that has told of it knew no more
		return PastOwn, nil
	}
	// Each start is tried in turn, those with few entries first. The snapshot is opened only if it is needed.
	starts := []func() (service.LogPoint, error){
		func() (service.LogPoint, error) { return f.reached, nil },
		func() (service.LogPoint, error) { return service.LogPoint{Position: hint}, nil },
		f.snapshotPoint,
		func() (service.LogPoint, error) {
			return service.LogPoint{Position: max(f.group.consensus.status().First, 1) - 1}, nil
		},
	}
	for _, start := range starts {
		from, err := start()
		if err != nil {
			return PastUnknown, err
		}
		if from.Position > p.Position {
			continue
		}
		t := timeline.From(from)
		err = f.eachEntry(ctx, from.Position, p.Position, func(e *engine.Entry) error { t.Add(e); return nil })
		if _, compacted := errors.AsType[*engine.CompactedError](err); compacted {
			continue
		}
		verdict := t.Judge(p)
		if err == nil && verdict == PastForeign && f.aheadTo(ctx, from) > p.Position { // this start is later than it says
			continue
		}
		if err != nil || verdict != PastUnknown {
			return verdict, err
		}
	}
	return PastUnknown, nil
}

// snapshotPoint returns that of the newest snapshot, or of the new group.
func (f *Feed) snapshotPoint() (service.LogPoint, error) {
	at, snapshot, err := f.group.consensus.openSnapshot()
	if errors.Is(err, engine.ErrNoSnapshot) {
		return service.LogPoint{}, nil
	} else if err != nil {
		return service.LogPoint{}, err
	}
	defer snapshot.Close()
	info, _, err := peekInfo(snapshot)
	return service.LogPoint{Position: at, Number: info.Number, Time: info.Time}, err
}
