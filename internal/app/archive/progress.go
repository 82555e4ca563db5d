package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"golang.org/x/sync/errgroup"
)

// progress has a mark for each line, by its name. Without it, a group that has been idle since its last piece could
// not be told from one whose later pieces are missing. It is not encrypted, because the nodes carry it on.
type progress map[string]mark

// A mark says that the store has had a line up to End, and that this includes all that was committed before AsOf.
type mark struct {
	End  engine.Position `json:"end"`
	AsOf time.Time       `json:"as_of,omitzero"`
}

// asOf returns up to when a line is complete if it reaches a position, in Unix nanoseconds; 0 if that is not known.
func (m mark) asOf(reached engine.Position) int64 {
	if reached < m.End || m.AsOf.IsZero() {
		return 0
	}
	return m.AsOf.UnixNano()
}

const progressBytesMax = 16 << 20

var errProgressDamaged = errors.New(progressKey + " is damaged, so the last pieces could be missing unnoticed. A running cluster " +
	"writes it anew within a minute; otherwise delete it, to accept what is there")

// readProgress returns nil if the object is damaged, and no marks if it was never written.
func (a Archive) readProgress(ctx context.Context) (progress, error) {
	r, err := a.Store.Open(ctx, a.key(progressKey))
	if errors.Is(err, fs.ErrNotExist) {
		return progress{}, nil
	} else if err != nil {
		return nil, &Unread{a.key(progressKey), err}
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, progressBytesMax))
	if err != nil {
		return nil, &Unread{a.key(progressKey), err}
	}
	if p := (progress{}); json.Unmarshal(text, &p) == nil {
		return p, nil
	}
	return nil, nil
}

// advance returns the mark after a look at the group that began at the given time. Every committed entry is on one of
// any majority. So if none of those has anything that the leader has not shipped, the leader need not even still lead.
func (m mark) advance(l Line, s *service.GroupStatus, began time.Time) mark {
	var shipped *service.Archived
	for _, r := range s.Replicas {
		a := r.Archived
		if a != nil && a.Incarnation == l.Incarnation && l.tagged(a.Line).is(l) && (shipped == nil || a.Through > shipped.Through) {
			shipped = a
		}
	}
	if shipped == nil || m.End > shipped.Through { // a copy of the group may have gone on with this line
		return m
	}
	m.End = max(m.End, shipped.End)
	voters := 0
	for _, r := range s.Replicas {
		member, _ := s.Membership.Find(r.Node)
		switch {
		case !r.Reachable || r.Err != "":
		case r.Last > shipped.Through:
			return m
		case member.ID != "" && member.Suffrage == engine.Voter:
			voters++
		}
	}
	if 2*voters > s.Membership.Voters() && began.After(m.AsOf) {
		m.AsOf = began.UTC()
	}
	return m
}

// recordProgress writes the progress each minute, while this node leads the system group.
func (w *Writer) recordProgress(ctx context.Context) {
	var failures streak
	for pause := w.Pace.Every; notify.Sleep(ctx, pause); {
		pause = w.Pace.Every
		system, err := w.Node.LocalStatus(service.SystemGroup)
		now, known := w.Node.Now()
		a := w.admission.Load()
		if err != nil || system.Role != engine.RoleLeader.String() || !known || a.refusal != nil {
			failures = streak{}
		} else if err = w.writeProgress(ctx, a.Archive, now); err == nil {
			failures, pause = streak{}, w.Pace.minute()
		} else if ctx.Err() == nil {
			failures.add(err)
			w.complain(service.SystemGroup, fmt.Errorf("write %s: %w", progressKey, err))
		}
		if failures.hasLasted(failureLasts) || errors.Is(err, errNotReplaced) && failures.hasLasted(0) {
			w.markFault.Store(new(failures.cause))
		} else {
			w.markFault.Store(nil)
		}
	}
}

// errNotReplaced is no passing trouble: the store has just answered other requests.
var errNotReplaced = errors.New("the place must let the nodes replace this object")

// writeProgress keeps the marks of groups that have ended, for as long as their lines are there.
func (w *Writer) writeProgress(ctx context.Context, a Archive, now time.Time) error {
	before, err := a.readProgress(ctx)
	if err != nil {
		return err
	}
	lines, err := a.Lines(ctx)
	if err != nil {
		return err
	}
	groups, err := w.Node.Groups(ctx)
	if err != nil {
		return err
	}
	marks := progress{}
	for _, l := range lines {
		marks[l.name()] = before[l.name()]
	}
	var mu sync.Mutex
	var asking errgroup.Group
	asking.SetLimit(requestsAtOnce)
	for _, g := range groups {
		asking.Go(func() error {
			s, err := w.Node.GroupStatus(ctx, g.Name)
			mu.Lock()
			defer mu.Unlock()
			for _, l := range lines {
				if err == nil && l.ID == s.ID && l.Incarnation == s.Incarnation {
					marks[l.name()] = marks[l.name()].advance(l, &s, now)
				}
			}
			return nil // a group that does not answer keeps its mark
		})
	}
	_ = asking.Wait()
	_, err = a.put(ctx, false, func(to io.Writer) (string, error) { return a.key(progressKey), json.NewEncoder(to).Encode(marks) })
	if err != nil {
		return fmt.Errorf("%w: %w", errNotReplaced, err)
	}
	return nil
}
