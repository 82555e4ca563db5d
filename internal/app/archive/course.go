package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A course is the line that a leader writes, and what it has last read about it. A leader appends only to a line whose
// end is in its own past, and it checks that
//
//   - when it begins to lead, after any failure, and each hour, by reading the line's tip;
//   - before it appends, by listing what follows its own last piece. That also shows the signpost of a copy that has forked;
//   - a minute after it has last read the tip or appended, by listing the pieces and the states;
//   - while its group is idle, by the overview that its node reads each minute.
//
// Two copies of a group may still append at the same moment. Each must find the other's objects by itself, because the
// other may be unable to fork. A restore refuses to join two pasts (replica.ErrOtherPast).
type course struct {
	Line
	*tip
	company company
	readAt  time.Time
	// overview is the last that was compared with this course.
	overview *overview
	// A listing is owed from when there was something to append. It is not made before listAfter.
	owesListing bool
	listAfter   time.Time
	// recheckAt is when to look for uploads that were in flight at the last listing. It is zero after that.
	recheckAt time.Time
}

// listingShare limits the time for the listings before pieces to a twentieth. They are slow in a long folder of a
// store that cannot begin in the middle.
const listingShare = 20

// holds reports whether the course is still true.
func (c *course) holds(ctx context.Context, o *overview, appends bool, pace Pace) (bool, error) {
	if time.Since(c.readAt) > pace.hour() { // somebody may have deleted a part
		return false, nil
	}
	if o != c.overview && o != nil {
		c.overview = o
		same := func(a, b Line) bool { return a.is(b) && a.choices == b.choices }
		if o.marks[c.name()].End > c.end.Position || !slices.EqualFunc(o.lines[c.ID], c.company.lines, same) {
			return false, nil
		}
	}
	began := time.Now()
	if appends {
		c.recheckAt = began.Add(pace.minute())
	} else if !c.recheckAt.IsZero() && !began.Before(c.recheckAt) {
		if same, err := c.hasNewestState(ctx, c.Line); !same {
			return false, err
		}
		c.recheckAt, c.owesListing = time.Time{}, true
	}
	if c.owesListing = c.owesListing || appends; !c.owesListing || began.Before(c.listAfter) {
		return true, nil
	}
	current, err := c.isCurrent(ctx, c.Line)
	c.trim()
	c.owesListing, c.listAfter = false, began.Add(listingShare*time.Since(began))
	return current, err
}

// A candidate is a line that a leader might continue.
type candidate struct {
	Line
	*tip
	recall replica.Recall
}

// pick returns the candidate to continue, or nil for a fork. Of those in the leader's own past it takes the one that
// reaches furthest. One that cannot be compared will do only if none is foreign: it is then continued after a gap.
func pick(candidates []candidate) (best *candidate) {
	want := replica.PastOwn
	if !slices.ContainsFunc(candidates, func(c candidate) bool { return c.recall != replica.PastUnknown }) {
		want = replica.PastUnknown
	}
	for i := range candidates {
		switch c := &candidates[i]; {
		case c.recall != want:
		case best == nil, best.IsLeft() && !c.IsLeft(), best.IsLeft() == c.IsLeft() && c.last().Position >= best.last().Position:
			best = c
		}
	}
	return best
}

var (
	errDeposed     = errors.New("a replica that no longer leads cannot tell whose past the continuous backup has")
	errNotCaughtUp = errors.New("its end cannot be compared with the group's past yet")
	errNoFork      = fmt.Errorf("it has another past of the group, and a second line needs feature level %d: "+
		"upgrade all nodes, or give them another place", level.ArchiveForks)
)

// findCourse reads the lines of the replica's incarnation, and returns the one to write.
func (s *shipper) findCourse(ctx context.Context, a *admission, leads bool) (*course, error) {
	c := &course{readAt: time.Now(), overview: a.overview, recheckAt: time.Now().Add(s.Pace.minute())}
	var candidates []candidate
	err := inTurn(ctx, s.pieceTurns, func() (err error) {
		c.company, candidates, err = s.readCandidates(ctx, a)
		return err
	})
	if err != nil {
		return nil, err
	}
	best, err := s.compare(ctx, candidates, a.marks())
	if err == nil && (best == nil || best.recall != replica.PastOwn) {
		if !leads {
			return nil, errDeposed
		}
		// The tips were read first. So whatever of them is this group's own was committed before the confirmation.
		if err := s.feed.CatchUp(ctx, s.Pace.Every); err != nil {
			return nil, fmt.Errorf("%w: %w", errNotCaughtUp, err)
		}
		best, err = s.compare(ctx, candidates, a.marks())
	}
	if err != nil {
		return nil, fmt.Errorf("compare its end with the group's past: %w", err)
	}
	if best == nil {
		if best, err = s.fork(candidates[0].Line); err != nil {
			return nil, err
		}
	}
	c.Line, c.tip, s.tag = best.Line, best.tip, best.Tag()
	had := s.heard
	if s.hearsay && c.isEmpty() { // that leader may have had another place. If not, the mark tells of the loss
		had = service.Archived{}
	}
	if (had.Line == "" || had.Line == s.tag) && c.hasLost(had, a.marks()[c.name()]) {
		s.noteLoss(c.Line)
	}
	if err := s.mendProgram(ctx, c); err != nil {
		return nil, err
	}
	switch {
	case best.recall == replica.PastUnknown:
		s.leaveGap(c, errors.New("the log no longer reaches back to its end"))
	case c.isEmpty() && !s.young:
		s.beginAnew(c)
	}
	return c, nil
}

// mendProgram stores the group's program again, if the newest state needs it and it has vanished.
func (s *shipper) mendProgram(ctx context.Context, c *course) error {
	machine := s.group.Status().Machine.Machine
	if c.newest == nil || c.newest.program == 0 || c.newest.program != programOf(machine) {
		return nil
	}
	stored, err := c.programs(ctx)
	if err != nil || slices.ContainsFunc(stored, func(p program) bool { return p.id == c.newest.program }) {
		return err
	}
	s.noteLoss(c.Line)
	return s.shipProgram(ctx, c.Line, machine, c.newest.Position)
}

// readCandidates returns at least one. The line that the replica knows as its own comes first. That may have no object yet.
func (s *shipper) readCandidates(ctx context.Context, a *admission) (_ company, candidates []candidate, _ error) {
	own := Line{Archive: a.Archive, GroupIdentity: s.group.Identity()}.tagged(s.tag)
	all, err := a.linesOf(ctx, own.ID)
	if err != nil {
		return company{}, nil, err
	}
	lines := where(all, func(l Line) bool { return l.Incarnation == own.Incarnation })
	if i := slices.IndexFunc(lines, own.is); i >= 0 {
		lines[0], lines[i] = lines[i], lines[0]
	} else if s.tag != "" || len(lines) == 0 {
		lines = slices.Insert(lines, 0, own)
	}
	for _, l := range lines {
		t, err := l.readTip(ctx)
		if err != nil {
			return company{}, nil, err
		}
		candidates = append(candidates, candidate{Line: l, tip: t})
	}
	c, err := own.companyIn(ctx, all, a.marks())
	return c, candidates, err
}

// compare sets the candidates' recalls, and picks one.
func (s *shipper) compare(ctx context.Context, candidates []candidate, marks progress) (_ *candidate, err error) {
	for i := range candidates {
		c := &candidates[i]
		if c.recall, err = s.recalls(ctx, c.tip, marks[c.name()]); err != nil {
			return nil, err
		}
		if c.Tag() == s.tag && c.recall != replica.PastForeign {
			return c, nil
		}
	}
	return pick(candidates), nil
}

// recalls compares the end of a line with the replica's past. Any other point of the line can only speak against it.
func (s *shipper) recalls(ctx context.Context, t *tip, m mark) (replica.Recall, error) {
	if m.End > s.feed.Applied().Position && !t.isEmpty() {
		return replica.PastForeign, nil
	}
	for _, p := range t.joints() {
		// These may lie far back. A log that is unreadable there must not stop the backup.
		if recall, err := s.feed.Recalls(ctx, p, t.recentAfter); err == nil && recall == replica.PastForeign {
			return recall, nil
		}
	}
	others := []service.LogPoint{t.last()}
	for _, p := range t.recent {
		others = append(others, p.LogPoint)
	}
	for _, p := range others {
		if p == t.end {
			continue
		}
		if recall, err := s.feed.Recalls(ctx, p, t.recentAfter); err != nil || recall == replica.PastForeign {
			return recall, err
		}
	}
	return s.feed.Recalls(ctx, t.end, t.recentAfter)
}

// fork returns a new line beside one. It has no object yet.
func (s *shipper) fork(beside Line) (*candidate, error) {
	s.feed.Publish(nil)
	s.feed.PublishCheck(&service.ArchiveCheck{Forked: true})
	if s.group.Status().Level < level.ArchiveForks {
		return nil, errNoFork
	}
	l := Line{Archive: beside.Archive, GroupIdentity: beside.GroupIdentity}
	l.fork = digest(beside.name(), s.Node.ID(), s.feed.Applied(), time.Now().UnixNano())
	s.young, s.heard, s.owesSignposts = false, service.Archived{}, true
	s.Logger.Error("the continuous backup has another past of the group, so this one goes on in a new line",
		"group", l.Name, "line", l.Tag())
	return &candidate{l, &tip{}, replica.PastOwn}, nil
}

// putSignposts tells whoever writes the other lines of a new one, as soon as that can be seen. Otherwise they would
// learn of it only from their overview.
func (s *shipper) putSignposts(ctx context.Context, c *course) error {
	if !s.owesSignposts || !c.isRooted() {
		return nil
	}
	s.owesSignposts = false // one attempt: a bucket may refuse a second
	for _, l := range c.company.rivals(c.Line, c.end.Number) {
		if err := l.PutMark(ctx, l.key(logDir+signpost+c.Tag())); err != nil {
			return err
		}
	}
	return nil
}

// beginAnew goes on at the newest snapshot, and reports whether that is any further.
func (s *shipper) beginAnew(c *course) bool {
	at := s.group.EngineStatus().Snapshot
	if at <= c.end.Position {
		return false
	}
	c.from, c.end = at, service.LogPoint{Position: at}
	return true
}

// leaveGap goes on at the newest snapshot, or else at the present.
func (s *shipper) leaveGap(c *course, why error) {
	before := c.end
	if !s.beginAnew(c) {
		c.end = s.feed.Applied()
		c.from = c.end.Position
	}
	s.Metrics.gaps.Add(1)
	s.Logger.Error("the continuous backup has a gap, and begins again from a new state",
		"group", c.Name, "after", before.String(), "why", why)
}
