package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A shipper serves one replica. While that leads, it ships the pieces, and beside them a state when one is due. While
// it follows, it only lets go of what the leader has shipped. One goroutine uses it.
type shipper struct {
	*Writer
	group *replica.Group
	feed  *replica.Feed
	// young says that the replica had no snapshot when the feed began, and has not known the store to have its group
	// since. The line then begins with the group's creation, even if the store is away until after a snapshot.
	young bool

	// led is true from the first round as leader until the round after the last, and for a round that owesRound asks for.
	led bool
	// course is nil unless the replica has led since it was read.
	course *course
	// tag is that of the line which the group is known to write in a place, or "".
	tag   string
	place *place
	// owesSignposts says that this replica has begun that line, and has not called putSignposts since.
	owesSignposts bool
	// heard is what a follower knows. behind is zero if the store had everything at the last look.
	heard   service.Archived
	hearsay bool // "heard" is from another node
	behind  replica.Behind

	// stateEnded gets the result of the state that is being shipped; nil if there is none.
	stateEnded    chan error
	stateFailures streak
	noStateBefore time.Time
	// lostAt is when the replica has last missed objects in the store.
	lostAt time.Time
}

// run ends with the first context or the replica, after a last round within the second context.
func (s *shipper) run(ctx, last context.Context) {
	defer s.feed.Close()
	s.Metrics.shippers.Store(s, nil)
	defer s.Metrics.shippers.Delete(s)
	life, end := context.WithCancel(ctx)
	defer func() {
		if end(); s.stateEnded != nil {
			<-s.stateEnded
		}
	}()
	for due, ending := time.Now(), false; ; {
		changed := s.group.EngineChanged()
		leads := !ending && s.group.EngineStatus().Role == engine.RoleLeader
		s.led = s.led || ending && s.owesRound()
		if now := time.Now(); leads != s.led || !now.Before(due) || s.isCrowded() {
			due = now.Add(s.Pace.Every)
			if !s.round(life, last, leads) {
				due = time.Now().Add(s.Pace.Every / 4)
				notify.Sleep(life, s.Pace.Every/4) // whatever happens meanwhile
			}
		}
		if ending {
			return
		}
		select {
		case <-changed:
		case <-s.feed.Grown():
		case <-time.After(time.Until(due)):
		case err := <-s.stateEnded:
			s.endState(err)
			due = time.Now()
		case <-s.feed.Ended():
			ending = true
			end()
		case <-ctx.Done():
			ending = true
		}
	}
}

// owesRound reports whether the replica has applied commands since it last shipped, and knows of no later upload. A leader
// that closes hands over before it has spooled all that it answers, and its successor may be closing too.
func (s *shipper) owesRound() bool {
	shippedLast := s.heard != (service.Archived{}) && !s.hearsay
	return shippedLast && s.feed.Applied().Number > s.heard.Number
}

// isCrowded reports whether a whole piece is waiting. A follower gives the leader the time to ship it.
func (s *shipper) isCrowded() bool {
	after, enough := s.heard.End, 2*s.Pace.PieceBytes
	if s.course != nil {
		after, enough = s.course.end.Position, s.Pace.PieceBytes
	}
	return s.feed.Backlog(after, enough).Bytes >= enough
}

// round reports whether it has succeeded. A replica that has led ships once more: its successor may lack the entries.
func (s *shipper) round(life, last context.Context, leads bool) bool {
	began, a := time.Now(), s.admission.Load()
	if a.place != s.place {
		s.course, s.tag, s.heard, s.place = nil, "", service.Archived{}, a.place
	}
	if !leads && !s.led {
		s.follow(life)
		return true
	}
	if s.behind.Since.IsZero() && (s.course == nil || s.feed.Backlog(s.course.end.Position, 0).Any) {
		s.behind.Since = began
	}
	s.feed.PublishBehind(new(s.behind))
	err := a.refusal
	if err == nil {
		err = s.steer(last, a, leads)
	}
	if err == nil {
		err = s.ship(last, s.course)
	}
	if err == nil && leads {
		err = errors.Join(s.noteBuild(last, s.course), s.putSignposts(last, s.course))
	}
	if err != nil {
		s.course = nil
		// Other nodes may still be starting.
		mayBeEarly := (a.refusal != nil || errors.Is(err, errNotCaughtUp)) && began.Sub(s.behind.Since) < s.Pace.Every
		if life.Err() == nil && !mayBeEarly && !errors.Is(err, errDeposed) {
			s.fail(err)
		}
	} else if leads {
		s.beginState(life, s.course)
	}
	if s.led = leads; leads {
		s.feed.PublishBehind(new(s.behind))
	} else {
		s.course, s.behind.Cause = nil, ""
		s.feed.Publish(nil)
		s.feed.PublishBehind(nil)
		s.feed.PublishCheck(nil)
	}
	return err == nil
}

// steer makes sure that the replica has a course, and that it still holds. One that no longer leads keeps its own: its
// successor may have appended by now.
func (s *shipper) steer(ctx context.Context, a *admission, leads bool) (err error) {
	holds := s.course != nil
	if holds && leads {
		err = inTurn(ctx, s.pieceTurns, func() (err error) {
			holds, err = s.course.holds(ctx, a.overview, s.feed.Backlog(s.course.end.Position, 0).Any, s.Pace)
			return err
		})
	}
	if err == nil && !holds {
		s.course, err = s.findCourse(ctx, a, leads)
	}
	if c := s.course; err == nil {
		forked := c.company.hasLeft(c.Line) || len(c.company.rivals(c.Line, s.feed.Applied().Number)) > 0
		s.feed.PublishCheck(&service.ArchiveCheck{Forked: forked, Fault: s.fault(c)})
	}
	return err
}

// fail logs a failure, and keeps it for the replica's status.
func (s *shipper) fail(err error) {
	s.behind.Cause = causeOf(err)
	s.complain(s.group.Identity().Name, err)
}

// follow reports the lag in place of a leader that says nothing: its node may have no continuous backup.
func (s *shipper) follow(ctx context.Context) {
	var told *replica.Behind
	if !s.feed.Backlog(s.heard.Through, 0).Any || ctx.Err() != nil {
		s.behind = replica.Behind{}
	} else if a := s.feed.AskLeader(ctx); a != nil && a.Through > s.heard.Through {
		s.heard, s.hearsay = *a, true
		s.tag, s.behind, s.young = a.Line, replica.Behind{}, false
		s.feed.Reach(service.LogPoint{Position: a.End, Number: a.Number, Time: a.Time})
	} else if s.behind.Since = cmp.Or(s.behind.Since, time.Now()); a == nil && s.group.EngineStatus().Leader != "" {
		told = new(s.behind)
	}
	s.feed.PublishBehind(told)
}

// ship stores all that the replica had applied before the call.
func (s *shipper) ship(ctx context.Context, c *course) error {
	for goal, began := s.feed.Applied().Position, time.Now(); ; {
		s.feed.Reach(c.end)
		b := s.feed.Backlog(c.end.Position, s.Pace.PieceBytes)
		if !b.Any || c.end.Position >= goal {
			s.noteShipped(c, b, began)
			return nil
		}
		err := inTurn(ctx, s.pieceTurns, func() error { return s.shipPiece(ctx, c, b.End) })
		if errors.Is(err, replica.ErrGap) && s.group.EngineStatus().Snapshot > c.end.Position {
			s.leaveGap(c, err)
		} else if err != nil {
			return err
		}
	}
}

// noteShipped gets what has come since a round began.
func (s *shipper) noteShipped(c *course, rest replica.Backlog, began time.Time) {
	if !c.isRooted() {
		s.behind.Since = cmp.Or(s.behind.Since, began)
		return
	}
	if s.young = false; s.behind.Cause != "" && s.stateFailures.count == 0 {
		s.Logger.Info("the continuous backup works again", "group", c.Name)
	}
	s.hearsay = false
	s.heard = service.Archived{
		Incarnation: c.Incarnation, Line: s.tag, End: c.end.Position, Number: c.end.Number, Time: c.end.Time, Through: c.end.Position,
	}
	if s.behind = (replica.Behind{Since: began}); !rest.Any {
		s.heard.Through, s.behind = max(s.heard.End, rest.End.Position), replica.Behind{}
	}
	s.feed.Publish(new(s.heard))
}

func (s *shipper) shipPiece(ctx context.Context, c *course, end service.LogPoint) (err error) {
	p := piece{LogPoint: end, after: c.end.Position}
	p.size, err = c.put(ctx, true, func(w io.Writer) (string, error) {
		part, err := s.feed.WritePiece(ctx, p.after, end, w)
		for i := 0; err == nil && i < len(part.Machines); i++ {
			err = s.shipProgram(ctx, c.Line, part.Machines[i], end.Position)
		}
		if err == nil && part.Replaces {
			err = c.note(ctx, note{at: end.Position})
		}
		p.decides = part.Decides
		return c.key(logDir + p.name()), err
	})
	if err == nil {
		c.add(p)
	}
	return err
}

// noteBuild makes a state due if another build has taken over. A restore would execute the earlier commands with that.
func (s *shipper) noteBuild(ctx context.Context, c *course) error {
	runs := s.feed.Runs()
	if runs == nil || c.hasBuild(buildIDOf(runs.Build)) {
		return nil
	}
	n := note{max(c.end.Position, c.noted()), buildIDOf(runs.Build)}
	if len(c.notes) == 0 && c.end.Number == 0 { // the group's first build
		n.at = 0
	}
	return inTurn(ctx, s.pieceTurns, func() error { return c.note(ctx, n) })
}

// note stores a note, unless the line has it, or a later one.
func (c *course) note(ctx context.Context, n note) error {
	if n.at < c.noted() || slices.Contains(c.notes, n) {
		return nil
	}
	err := c.PutMark(ctx, c.key(statesDir+n.name()))
	if err == nil {
		c.notes = lastNotes(append(c.notes, n))
	}
	return err
}

// shipProgram comes before the object that needs the program.
func (w *Writer) shipProgram(ctx context.Context, l Line, machine string, at engine.Position) error {
	if !service.IsDeployed(machine) {
		return nil
	}
	p := program{at, programOf(machine)}
	stored, err := l.programs(ctx)
	if err != nil || slices.Contains(stored, p) { // from an earlier attempt; a bucket may refuse to replace it
		return err
	}
	_, err = l.put(ctx, true, func(to io.Writer) (string, error) {
		return l.key(programsDir + p.name()), w.Node.GetProgram(ctx, l.Name, machine, to)
	})
	if errors.Is(err, engine.ErrInvalid) { // no later attempt would find it
		w.Logger.Warn("the continuous backup lacks a program that the cluster has deleted", "group", l.Name, "machine", machine)
		return nil
	} else if err != nil {
		return fmt.Errorf("program %s: %w", machine, err)
	}
	return nil
}

// beginState ships a state in the background, if one is due.
func (s *shipper) beginState(ctx context.Context, c *course) {
	atLeast, due := c.stateDue(s.Pace, s.group.Status().Machine.UpgradedAt)
	if now, isKnown := s.Node.Now(); !due && isKnown && c.hasAged(now, time.Duration(s.retention.Load())) {
		atLeast, due = c.end.Position, true
	}
	if !due {
		s.stateFailures = streak{} // another leader may have added it
	}
	if !due || s.stateEnded != nil || time.Now().Before(s.noStateBefore) {
		return
	}
	ended, l, anew := make(chan error, 1), c.Line, !c.isRooted()
	s.stateEnded = ended
	go func() { ended <- inTurn(ctx, s.stateTurn, func() error { return s.shipState(ctx, l, atLeast, anew) }) }()
}

func (s *shipper) shipState(ctx context.Context, l Line, atLeast engine.Position, anew bool) error {
	programs, err := l.programs(ctx)
	if err != nil {
		return err
	}
	_, err = l.put(ctx, true, func(w io.Writer) (string, error) {
		part, err := s.feed.WriteState(ctx, atLeast, w)
		if err != nil {
			return "", err
		}
		st := state{LogPoint: part.End, program: programOf(part.Machines[0]), anew: anew}
		if !slices.ContainsFunc(programs, func(p program) bool { return p.id == st.program }) {
			err = s.shipProgram(ctx, l, part.Machines[0], st.Position)
		}
		return l.key(statesDir + st.name()), err
	})
	return err
}

// endState pauses after a failure, because each attempt writes the whole state.
func (s *shipper) endState(err error) {
	if s.stateEnded, s.course = nil, nil; err == nil { // the next attempt waits until the store can be listed
		s.stateFailures = streak{}
		return
	}
	if errors.Is(err, engine.ErrUnsupported) && s.group.EngineStatus().Snapshot == 0 {
		// The machine has no snapshots. That is no fault: its whole log follows the state of the new group.
		s.noStateBefore, s.stateFailures = time.Now().Add(s.Pace.hour()), streak{}
		return
	}
	s.noStateBefore = time.Now().Add(s.Pace.Every / 2 << min(s.stateFailures.count, 7))
	s.stateFailures.add(err)
	if !errors.Is(err, context.Canceled) {
		s.fail(fmt.Errorf("add a state: %w", err))
	}
}
