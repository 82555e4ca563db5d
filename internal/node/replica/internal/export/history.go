package export

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/timeline"
)

// Compare finds out whether a point is in this replica's history. The entries after the position "hint" are likely to tell.
func (f *Feed) Compare(ctx context.Context, p service.LogPoint, hint engine.Position) (timeline.Verdict, error) {
	now := f.Applied()
	if p.Position > now.Position || p.Number > now.Number {
		return timeline.Differs, nil
	}
	verdict, err := f.compareEarlier(ctx, p, now, hint)
	if err == nil && verdict == timeline.Differs && f.aheadTo(ctx, p) != 0 {
		return timeline.Same, nil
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
		_, _ = f.exporter.cfg.Scan(p.Position+1, look) // without the entry, nothing speaks for the point
	}
	return at
}

// compareEarlier is Compare for a point that is not beyond the present one.
func (f *Feed) compareEarlier(ctx context.Context, p, now service.LogPoint, hint engine.Position) (timeline.Verdict, error) {
	switch {
	case p.Position == now.Position:
		return timeline.From(now).Judge(p), nil
	case p.Position == f.reached.Position && f.reached.Time == 0: // the leader that has told of it knew no more
		return timeline.Same, nil
	}
	// Each start is tried in turn, those with few entries first. The snapshot is opened only if it is needed.
	starts := []func() (service.LogPoint, error){
		func() (service.LogPoint, error) { return f.reached, nil },
		func() (service.LogPoint, error) { return service.LogPoint{Position: hint}, nil },
		f.snapshotPoint,
		func() (service.LogPoint, error) {
			return service.LogPoint{Position: max(f.exporter.cfg.Log.Status().First, 1) - 1}, nil
		},
	}
	for _, start := range starts {
		from, err := start()
		if err != nil {
			return timeline.Unknown, err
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
		if err == nil && verdict == timeline.Differs && f.aheadTo(ctx, from) > p.Position { // this start is later than it says
			continue
		}
		if err != nil || verdict != timeline.Unknown {
			return verdict, err
		}
	}
	return timeline.Unknown, nil
}

// snapshotPoint returns that of the newest snapshot, or of the new group.
func (f *Feed) snapshotPoint() (service.LogPoint, error) {
	at, snapshot, err := f.exporter.cfg.Log.OpenSnapshot()
	if errors.Is(err, engine.ErrNoSnapshot) {
		return service.LogPoint{}, nil
	} else if err != nil {
		return service.LogPoint{}, err
	}
	defer snapshot.Close()
	info, _, err := peekInfo(snapshot)
	return service.LogPoint{Position: at, Number: info.Number, Time: info.Time}, err
}
