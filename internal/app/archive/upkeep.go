package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
	"golang.org/x/sync/errgroup"
)

// A Span is a stretch of a group's past, of which every time and command can be restored.
type Span struct {
	Cluster     engine.UUID `json:"cluster"`
	Group       string      `json:"group"`
	GroupID     engine.UUID `json:"group_id"`
	Incarnation uint32      `json:"incarnation"`
	// Line is the tag of the span's line, and Left says that another line was chosen in its place.
	Line string `json:"line"`
	Left bool   `json:"left,omitempty"`
	// From is zero if the span begins with the creation of the group.
	From         time.Time `json:"from,omitzero"`
	To           time.Time `json:"to,omitzero"`
	FirstCommand uint64    `json:"first_command"`
	LastCommand  uint64    `json:"last_command"`
	// Then says why the span ends: it is Gap, Missing or empty.
	Then string `json:"then,omitempty"`
}

// What may follow a Span.
const (
	// Gap: the nodes could not keep the entries for long enough, and have begun again from a state.
	Gap = "gap"
	// Missing: the store lacks pieces that it has had, or the state after a gap has not arrived yet.
	Missing = "missing"
)

// Spans returns what can be restored. It reads the names of all objects.
func (a Archive) Spans(ctx context.Context) (spans []Span, _ error) {
	marks, err := a.readProgress(ctx)
	if err != nil {
		return nil, err
	}
	lines, err := a.Lines(ctx)
	for i := 0; err == nil && i < len(lines); i++ {
		var more []Span
		more, err = lines[i].spans(ctx, marks[lines[i].name()])
		spans = append(spans, more...)
	}
	return spans, err
}

func (l Line) spans(ctx context.Context, m mark) (spans []Span, _ error) {
	states, err := l.states(ctx)
	if err != nil || len(states) == 0 {
		return nil, err
	}
	var runs []run
	later := states
	addStates := func(upTo engine.Position) {
		for ; len(later) > 0 && later[0].Position <= upTo; later = later[1:] {
			r := run{later[0].Position, later[0].LogPoint}
			if n := len(runs); n > 0 && runs[n-1].end.Number == r.end.Number && runs[n-1].end.Time == r.end.Time {
				r.after = min(r.after, runs[n-1].end.Position) // only positions of the engine lie between
			}
			runs = extend(runs, r)
		}
	}
	for p, err := range l.pieces(ctx, states[0].Position) {
		if err != nil {
			return nil, err
		}
		addStates(p.Position)
		runs = extend(runs, run{p.after, p.LogPoint})
	}
	addStates(states[len(states)-1].Position)
	for k, r := range runs {
		i := slices.IndexFunc(states, func(s state) bool { return r.after <= s.Position && s.Position <= r.end.Position })
		if n := len(spans); n > 0 {
			switch {
			case i >= 0 && slices.ContainsFunc(states[i:], func(s state) bool { return s.anew && s.Position == states[i].Position }):
				spans[n-1].Then = Gap
			case k == len(runs)-1 && r.after == r.end.Position && m.End <= runs[k-1].end.Position: // a state has overtaken its pieces
			default:
				spans[n-1].Then = Missing
			}
		}
		if i >= 0 {
			spans = append(spans, Span{
				Cluster: l.Cluster, Group: l.Name, GroupID: l.ID, Incarnation: l.Incarnation, Line: l.Tag(), Left: l.IsLeft(),
				FirstCommand: states[i].Number, LastCommand: r.end.Number,
				From: timeOf(states[i].Time), To: timeOf(max(r.end.Time-1, m.asOf(r.end.Position), states[i].Time)),
			})
		}
	}
	if m.End > runs[len(runs)-1].end.Position {
		spans[len(spans)-1].Then = Missing
	}
	return spans, nil
}

func timeOf(t int64) time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.Unix(0, t).UTC()
}

// Check reads every object of the groups that have had a name, and returns their number. Pieces that are missing are a
// fault, and a gap is none. It passes over lines that are left, unless they are wanted.
func (a Archive) Check(ctx context.Context, name string) (objects int, _ error) {
	marks, err := a.readProgress(ctx)
	if err != nil {
		return 0, err
	} else if marks == nil {
		return 0, errProgressDamaged
	}
	lines, err := a.Lines(ctx)
	for _, l := range where(lines, func(l Line) bool { return l.Name == name && (isKept(l) || slices.Contains(a.Wanted, l.Tag())) }) {
		spans, unlisted := l.spans(ctx, marks[l.name()])
		n, faults := l.check(ctx)
		objects, err = objects+n, errors.Join(err, unlisted, faults)
		for _, s := range spans {
			if s.Then == Missing {
				err = errors.Join(err, fmt.Errorf("pieces are missing after command %d", s.LastCommand))
			}
		}
	}
	return objects, err
}

// check returns the number of a line's objects, and the first few faults.
func (l Line) check(ctx context.Context) (objects int, _ error) {
	const faultsMax = 5
	var mu sync.Mutex
	var faults []error
	var reading errgroup.Group
	reading.SetLimit(requestsAtOnce / 4) // each has a decoder and an encoder
	note := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil && len(faults) < faultsMax {
			faults = append(faults, err)
		}
	}
	check := func(p part) {
		objects++
		reading.Go(func() error {
			j := replica.NewJoiner(io.Discard, l.GroupIdentity, p.End, p.End.Position)
			defer j.Close()
			note(add(j, p, func() (io.ReadCloser, error) { return l.Store.Open(ctx, p.key) }))
			return nil
		})
	}
	states, err := l.states(ctx)
	note(err)
	all, err := l.programs(ctx)
	note(err)
	for _, p := range all {
		objects++
		note(l.withProgram(ctx, p, func(b programs.Bundle) error { _, err := b.WriteTo(io.Discard); return err }))
	}
	for _, s := range states {
		if check(l.statePart(s)); s.program != 0 && !slices.ContainsFunc(all, func(p program) bool { return p.id == s.program }) {
			note(fmt.Errorf("the program of the state after %s is missing", s.LogPoint))
		}
	}
	for p, err := range l.pieces(ctx, 0) {
		if note(err); err != nil || ctx.Err() != nil {
			break
		}
		check(l.piecePart(p))
	}
	_ = reading.Wait() // the faults are noted
	return objects, cmp.Or(ctx.Err(), errors.Join(faults...))
}

// Prune deletes what no restore to a time from the horizon on needs. The function returns the cluster's groups. The
// caller must ask MayDelete first.
func (a Archive) Prune(ctx context.Context, horizon time.Time, groups func(context.Context) ([]service.GroupInfo, error)) error {
	marks, err := a.readProgress(ctx)
	if err != nil {
		return err
	}
	lines, err := a.Lines(ctx) // before the groups, so that a new one is among those
	if err != nil {
		return err
	}
	living, err := groups(ctx)
	if err != nil {
		return err
	}
	var failure error
	for _, l := range lines {
		ended := !slices.ContainsFunc(living, func(g service.GroupInfo) bool { return g.ID == l.ID && g.Incarnation <= l.Incarnation })
		failure = cmp.Or(failure, l.prune(ctx, horizon.UnixNano(), (ended || l.IsLeft()) && marks[l.name()].AsOf.Before(horizon)))
	}
	return failure
}

// prune deletes the whole line if it has ended, and has nothing from the horizon on. The choices about it stay: a copy
// that still runs would write the line again, and it would count as kept.
func (l Line) prune(ctx context.Context, horizon int64, ended bool) error {
	states, notes, err := l.statesAndNotes(ctx)
	if err != nil {
		return err
	}
	all, err := l.programs(ctx)
	if err != nil {
		return err
	}
	old := 0
	for old+1 < len(states) && states[old+1].Time <= horizon {
		old++
	}
	if ended {
		t, err := l.readTip(ctx)
		if err != nil {
			return err
		}
		ended = t.end.Time < horizon && old+1 >= len(states)
	}
	var through engine.Position
	if ended {
		old, through = len(states), ^engine.Position(0)
	} else if len(states) > 0 {
		through = states[old].Position
	}
	for _, s := range states[:old] { // first, and only then its pieces: no state that stays may lose them
		if err := l.Store.Remove(ctx, l.key(statesDir+s.name())); err != nil {
			return err
		}
	}
	var removing errgroup.Group
	removing.SetLimit(requestsAtOnce)
	remove := func(key string) { removing.Go(func() error { return l.Store.Remove(ctx, l.key(key)) }) }
	for _, p := range all {
		if len(states) > 0 && p.at <= through && !slices.ContainsFunc(states[old:], func(s state) bool { return s.program == p.id }) || ended {
			remove(programsDir + p.name())
		}
	}
	for _, n := range notes {
		if ended || n.at < min(through, notes[len(notes)-1].at) { // the last say which build runs
			remove(statesDir + n.name())
		}
	}
	var signposts []string
	for p, failure := range l.piecesAndSignposts(ctx, 0, &signposts) {
		if err = cmp.Or(failure, ctx.Err()); err != nil || p.Position > through {
			break
		}
		remove(logDir + p.name())
	}
	if err := cmp.Or(removing.Wait(), err); err != nil || !ended {
		return err
	}
	for _, name := range signposts {
		err = cmp.Or(err, l.Store.Remove(ctx, l.key(logDir+name)))
	}
	for _, dir := range []string{statesDir, logDir, programsDir, ""} {
		err = cmp.Or(err, l.Store.Remove(ctx, l.key(dir)))
	}
	return err
}
