package backup

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A cluster is often restored to an earlier time because a token has leaked. That token was valid at the time, and has
// been removed since. So a restore leaves out the grants that the end of the catalogue's archive lacks.

// removals are the grants of a moment that were removed later.
type removals struct {
	names []string
	// incomplete says that the end of the archive cannot be read, so there may be more.
	incomplete bool
}

func (r removals) String() string {
	var names, doubt string
	if len(r.names) > 0 {
		names = "left out, because they were removed since: the access of " + strings.Join(r.names, ", ")
	}
	if r.incomplete {
		doubt = "the later list of access rules cannot be read, so tokens that were removed since may be back: see 'diarchy access list'"
	}
	return joinSaid(names, doubt)
}

// removedSince looks at the end of each line of the catalogue that may have followed the moment. The old site of a
// take-over has not: it lacks the grants that the new one has added.
func (p *past) removedSince(ctx context.Context) (r removals, _ error) {
	if p.Until.Time == 0 || len(p.access) == 0 {
		return r, nil
	}
	lines, err := p.Lines(ctx)
	if err != nil {
		return r, err
	}
	for _, l := range lines {
		if l.ID != p.plan.ID || l.IsLeft() && l.Tag() != p.plan.Tag() || precedes(l.Incarnation, p.plan.Incarnation) {
			continue
		}
		line := Moment{Archive: p.Archive}
		line.Wanted = []string{l.Tag()}
		end, err := line.playCatalogue(ctx, service.Until{})
		if u, unreachable := errors.AsType[*archive.Unreachable](err); unreachable {
			if r.incomplete = true; u.Reach == nil {
				continue
			}
			end, err = line.playCatalogue(ctx, service.Until{Number: &u.Reach.Number})
		}
		if errors.Is(err, archive.ErrLocked) { // the key was changed since, and the restore itself does not need the new one
			r.incomplete = true
			continue
		}
		if err != nil {
			return r, err
		}
		if end.plan.End.Time > p.Until.Time {
			r.names = append(r.names, lacking(p.access, end.access)...)
		}
	}
	slices.Sort(r.names)
	r.names = slices.Compact(r.names)
	return r, nil
}

// lacking returns the names of the earlier grants whose token or certificate no later one of that name has.
func lacking(earlier, later []service.Grant) (names []string) {
	for _, was := range earlier {
		if !slices.ContainsFunc(later, func(g service.Grant) bool {
			return g.Name == was.Name && bytes.Equal(g.Token, was.Token) && g.Certificate == was.Certificate
		}) {
			names = append(names, was.Name)
		}
	}
	return names
}

// withoutGrants is a catalogue whose snapshots lack some grants.
type withoutGrants struct {
	*catalogue.Machine
	names []string
}

// Snapshot implements fsm.Machine.
func (m withoutGrants) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	text, err := m.Query(ctx, fsm.Query{})
	if err != nil {
		return nil, err
	}
	s, err := catalogue.Decode(text)
	if err != nil {
		return nil, err
	}
	s.Access = slices.DeleteFunc(s.Access, func(g service.Grant) bool { return slices.Contains(m.names, g.Name) })
	return fsm.SnapshotJSON(s)
}
