package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A Plan names the objects that lead to a point of a group. It is made from their names alone.
type Plan struct {
	Line
	// End is at or just after the point. Least is the last that the names show to be wanted, so a play must reach it.
	End, Least service.LogPoint
	// Executed has the builds that the pieces name, each where it is first named. The method Export sets it.
	Executed []replica.Executed

	state  state
	pieces []piece
	// ahead are later pieces that decide about entries up to End.
	ahead []piece
}

// An Unreachable is the error for a point that the archive does not lead to.
type Unreachable struct {
	// Reach is the last point before it that can be restored; nil if there is none.
	Reach *service.LogPoint
	// ToEnd leads there if nothing is known to be missing, and the archive only ends there. Otherwise it is nil.
	ToEnd *Plan
	Why   error
	// inHole: the line goes on after the point.
	inHole bool
	// tooEarly: the line begins after the point.
	tooEarly bool
}

func (e *Unreachable) Unwrap() error { return e.Why }

func (e *Unreachable) Error() string {
	if e.Reach == nil {
		return e.Why.Error()
	}
	return fmt.Sprintf("%s. The last point before that which can be restored is %s: --until %d", e.Why, e.Reach, e.Reach.Number)
}

// lookAhead is how many pieces a plan reads past what it can use. A decision follows its command after the few that
// were waiting, and a piece that closes a hole follows those that a deposed leader has shipped.
const lookAhead = 1000

// Plan finds the way to a point of a group. Of several incarnations that have the point it takes the first, which has
// what a recovery has lost. But a time after that recovery belongs to the recovered one, even if the first has run on, as
// the old site of a take-over does. The error may be an *Unreachable.
func (a Archive) Plan(ctx context.Context, group engine.UUID, until service.Until) (*Plan, error) {
	marks, err := a.readProgress(ctx) // before the objects, of which it may otherwise know more
	if err != nil {
		return nil, err
	}
	lines, err := a.linesOf(ctx, group)
	if err != nil {
		return nil, err
	}
	if wanted := where(lines, func(l Line) bool { return slices.Contains(a.Wanted, l.Tag()) }); len(wanted) > 0 {
		lines = wanted
	}
	counted := where(lines, isKept)
	if len(counted) == 0 {
		counted = lines
	}
	ages, err := agesOf(ctx, counted, marks)
	if err != nil {
		return nil, err
	}
	if until == (service.Until{}) {
		ages = ages[max(0, len(ages)-1):]
	}
	failure := &Unreachable{Why: errors.New("the continuous backup has nothing of this group")}
	for i, own := range ages {
		p, err := planAmong(ctx, where(lines, func(l Line) bool { return l.Incarnation == own.incarnation }), until, marks)
		if err == nil && until.Time != 0 {
			later := where(counted, func(l Line) bool {
				return slices.ContainsFunc(ages[i+1:], func(a age) bool { return a.incarnation == l.Incarnation })
			})
			if superseded, err := p.isSuperseded(ctx, later, until.Time); err != nil {
				return nil, err
			} else if superseded {
				continue
			}
		}
		if err == nil && until == (service.Until{}) && marks == nil {
			return nil, &Unreachable{Reach: &p.End, ToEnd: p, Why: errProgressDamaged}
		}
		if err == nil && until.Time != 0 && failure.Reach != nil && p.Least.Number < failure.Reach.Number {
			failure.Why = errors.New("the group was recovered after that time, or just before it, and its survivors may have lacked commands")
			break
		}
		u, unreachable := errors.AsType[*Unreachable](err)
		if !unreachable {
			return p, err
		}
		if u.inHole { // the next incarnation may have lost what is missing here
			return nil, u
		} else if u.Reach != nil || failure.Reach == nil {
			failure = u
		}
	}
	return nil, failure
}

// isSuperseded reports whether the recovery of one of some later lines had happened by the plan's time. Any name may
// tell that, also in a line that does not lead to the time.
func (p *Plan) isSuperseded(ctx context.Context, later []Line, when int64) (bool, error) {
	for _, l := range later {
		states, err := l.states(ctx)
		if err != nil {
			return false, err
		}
		var from engine.Position
		for _, s := range states {
			if hasJumped(s.LogPoint, p.End.Number, when) {
				return true, nil
			} else if s.Time <= when {
				from = s.Position
			}
		}
		for next, err := range l.pieces(ctx, from) {
			if err != nil || hasJumped(next.LogPoint, p.End.Number, when) {
				return err == nil, err
			} else if next.Time > when {
				break
			}
		}
	}
	return false, nil
}

// hasJumped reports whether a point is of a past that had parted by some time from another, which had counted at most to a
// number then. At a recovery the numbers jump to the clock in microseconds, and otherwise they rise more slowly than that.
// So it is if the point is further ahead than the time since explains, and its number is no later than the time.
func hasJumped(at service.LogPoint, number uint64, when int64) bool {
	micros := func(nanos int64) uint64 { return uint64(max(nanos, 0) / int64(time.Microsecond)) }
	return at.Number > number+micros(at.Time-when) && at.Number <= micros(when)
}

// planAmong gets the lines of one incarnation. Those that are left count only for a point before the others begin.
func planAmong(ctx context.Context, lines []Line, until service.Until, marks progress) (plan *Plan, failure error) {
	for _, tier := range [][]Line{where(lines, isKept), where(lines, Line.IsLeft)} {
		var meant []Line
		for _, l := range tier {
			p, err := l.plan(ctx, until, marks[l.name()])
			u, unreachable := errors.AsType[*Unreachable](err)
			switch {
			case err != nil && !unreachable:
				return nil, err
			case err == nil || !u.tooEarly:
				meant, plan, failure = append(meant, l), p, err
			case len(meant) == 0:
				failure = err
			}
		}
		if len(meant) > 1 {
			return nil, ambiguous(ctx, meant, marks)
		} else if len(meant) == 1 {
			break
		}
	}
	return plan, failure
}

// ErrAmbiguous means that a point could be one of several lines.
var ErrAmbiguous = errors.New("the continuous backup has forked")

func ambiguous(ctx context.Context, lines []Line, marks progress) error {
	var each []string
	for _, l := range lines {
		t, err := l.readTip(ctx)
		if err != nil {
			return err
		}
		ran := timeOf(t.ran(marks[l.name()])).Format(time.RFC3339)
		each = append(each, fmt.Sprintf("--line %s, which ends with %s and ran until %s", l.Tag(), t.last(), ran))
	}
	return fmt.Errorf("%w, and the point of group %s could be in several lines. Add %s. Or take those of a running cluster, with "+
		"'diarchy backup choose'", ErrAmbiguous, lines[0].Name, strings.Join(each, "; or "))
}

// isPast reports whether the log up to a point has all that is wanted.
func isPast(p service.LogPoint, until service.Until) bool {
	return until.Number != nil && p.Number >= *until.Number || until.Time != 0 && p.Time > until.Time
}

func (l Line) plan(ctx context.Context, until service.Until, m mark) (*Plan, error) {
	states, err := l.states(ctx)
	if err != nil {
		return nil, err
	}
	if len(states) == 0 {
		return nil, &Unreachable{Why: errors.New("the continuous backup has no state of this group yet")}
	}
	first := states[0].LogPoint
	err = &Unreachable{tooEarly: true, Why: fmt.Errorf("the continuous backup begins later, with the state after %s", first)}
	for i, s := range slices.Backward(states) {
		if !isPast(s.LogPoint, until) {
			var p *Plan
			if p, err = l.planFrom(ctx, s, until, m, i < len(states)-1); err == nil {
				return p, nil
			}
			break
		}
	}
	// A state with the very number may be after later ticks, so it is the second choice.
	if i := slices.IndexFunc(states, func(s state) bool { return until.Number != nil && s.Number == *until.Number }); i >= 0 {
		return &Plan{Line: l, End: states[i].LogPoint, Least: states[i].LogPoint, state: states[i]}, nil
	}
	return nil, err
}

// planFrom gets whether the line has a state that is past the point.
func (l Line) planFrom(ctx context.Context, s state, until service.Until, m mark, passes bool) (*Plan, error) {
	p, unused, goesOn := &Plan{Line: l, End: s.LogPoint, Least: s.LogPoint, state: s}, 0, false
	for next, err := range l.pieces(ctx, s.Position) {
		if err != nil {
			return nil, err
		}
		if !isPast(next.LogPoint, until) { // also after End, if a restore has set the time back
			p.Least = next.LogPoint
		}
		if !isPast(p.End, until) && next.after <= p.End.Position && next.Position > p.End.Position {
			p.pieces, p.End, p.ahead, unused = append(p.pieces, next), next.LogPoint, nil, 0
			goesOn = false // what was passed over ends no later
			continue
		}
		if !isPast(p.End, until) && next.Position == p.End.Position && next.LogPoint != p.End {
			p.pieces = append(p.pieces, next) // it adds no entry, but Export must find out whether it is of another past
		}
		if next.Position > p.End.Position {
			if goesOn, passes = true, passes || isPast(next.LogPoint, until); next.decides != 0 && next.decides <= p.End.Position {
				p.ahead = append(p.ahead, next)
			}
		}
		if unused++; unused == lookAhead {
			break
		}
	}
	goesOn = goesOn || passes || m.End > p.End.Position
	asOf := m.asOf(p.End.Position)
	switch {
	case isPast(p.End, until), until.Time != 0 && until.Time <= asOf, until == service.Until{} && !goesOn:
		return p, nil
	case goesOn:
		return nil, &Unreachable{Reach: &p.End, inHole: passes, Why: errors.New("the continuous backup has a gap, or a piece is missing: 'diarchy backup list' shows which times it has")}
	case until.Number != nil:
		return nil, &Unreachable{Reach: &p.End, ToEnd: p, Why: fmt.Errorf("the continuous backup ends before command %d", *until.Number)}
	}
	known := time.Unix(0, max(asOf, p.End.Time)).UTC().Format(time.RFC3339)
	return nil, &Unreachable{Reach: &p.End, ToEnd: p, Why: fmt.Errorf("the continuous backup is only known to be complete up to %s, so a running cluster may need another minute, unless 'diarchy status' says that it lags", known)}
}

// Last returns the id of the group that has last had a name, and the last time at which it is known to have run.
func (a Archive) Last(ctx context.Context, name string) (id engine.UUID, last int64, _ error) {
	marks, err := a.readProgress(ctx)
	if err != nil {
		return id, 0, err
	}
	lines, err := a.Lines(ctx)
	if err != nil {
		return id, 0, err
	}
	last = -1
	for _, l := range slices.DeleteFunc(lines, func(l Line) bool { return l.Name != name }) {
		t, err := l.readTip(ctx)
		if err != nil {
			return id, 0, err
		}
		if ran := t.ran(marks[l.name()]); ran > last {
			id, last = l.ID, ran
		}
	}
	if last < 0 {
		return id, 0, fmt.Errorf("the continuous backup has no group %q: 'diarchy backup list' shows its groups", name)
	}
	return id, last, nil
}

// ActiveAfter returns the groups that have an entry from after a time.
func (a Archive) ActiveAfter(ctx context.Context, when int64) (groups []engine.GroupIdentity, _ error) {
	lines, err := a.Lines(ctx)
	for _, l := range where(lines, isKept) {
		t, err := l.readTip(ctx)
		if err != nil {
			return nil, err
		}
		if t.end.Time > when && !slices.ContainsFunc(groups, func(g engine.GroupIdentity) bool { return g.ID == l.ID }) {
			groups = append(groups, l.GroupIdentity)
		}
	}
	return groups, err
}

// HasData reports whether a group other than the catalogue has had a command.
func (a Archive) HasData(ctx context.Context) (bool, error) {
	lines, err := a.Lines(ctx)
	for _, l := range slices.DeleteFunc(lines, func(l Line) bool { return l.Name == service.SystemGroup }) {
		t, err := l.readTip(ctx)
		if err != nil || t.end.Number > 0 || cmp.Or(t.newest, &state{}).Number > 0 {
			return err == nil, err
		}
	}
	return false, err
}
