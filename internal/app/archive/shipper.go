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
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A tip is the end of a line, as its names tell it.
type tip struct {
	// The store has the log from "from" to "end" without a hole.
	from engine.Position
	end  service.LogPoint
	// newest is the last state; nil if there is none.
	newest *state
	// These count the pieces after that state, and setBack says that the group's time goes back in them.
	pieces, bytes int64
	setBack       bool
}

// readTip goes back to the state before the newest, because that may have overtaken the pieces.
func (l Line) readTip(ctx context.Context) (*tip, error) {
	states, err := l.states(ctx)
	if err != nil {
		return nil, err
	}
	t := &tip{}
	if n := len(states); n > 0 {
		if t.newest, t.end = &states[n-1], states[n-1].LogPoint; n > 1 && !t.newest.anew {
			t.end = states[n-2].LogPoint
		}
	}
	runs := []run{{t.end.Position, t.end}}
	for p, err := range l.pieces(ctx, t.end.Position) {
		if err != nil {
			return nil, err
		}
		runs = extend(runs, run{p.after, p.LogPoint})
		t.add(p)
	}
	t.from = runs[len(runs)-1].after
	return t, nil
}

func (t *tip) add(p piece) {
	if t.newest != nil && p.Position > t.newest.Position {
		t.pieces, t.bytes = t.pieces+1, t.bytes+p.size
		t.setBack = t.setBack || p.Time < t.end.Time && p.after >= t.newest.Position
	}
	t.end = p.LogPoint
}

// isRooted reports whether the end can be restored.
func (t *tip) isRooted() bool { return t.newest != nil && t.newest.Position >= t.from }

// stateDue reports whether the line needs a state, and the oldest position that will do.
func (t *tip) stateDue(pace Pace) (atLeast engine.Position, due bool) {
	switch {
	case !t.isRooted():
		return t.from, true
	case t.setBack: // a restore to a time would stop at the entries from the future
		return t.end.Position, true
	}
	return (t.newest.Position+t.end.Position)/2 + 1, pace.outgrows(t.pieces, t.bytes, t.newest.size)
}

// A shipper serves one replica. While that leads, it ships the pieces, and beside them a state when one is due. While
// it follows, it only lets go of what the leader has shipped. One goroutine uses it.
type shipper struct {
	*Writer
	group *replica.Group
	feed  *replica.Feed
	// young says that the replica had no snapshot when the feed began, and has not known the store to have its group
	// since. The line then begins with the group's creation, even if the store is away until after a snapshot.
	young bool

	// led is true from the first round as leader until the round after the last.
	led bool
	// tip is nil unless the replica has led since it was read at tipAt, from the place tipIn.
	tip   *tip
	tipAt time.Time
	tipIn *place
	// heard is what a follower knows. behind is zero if the store had everything at the last look.
	heard  service.Archived
	behind replica.Behind

	// stateEnded gets the result of the state that is being shipped; nil if there is none.
	stateEnded    chan error
	stateFailures int
	noStateBefore time.Time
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

// isCrowded reports whether a whole piece is waiting. A follower gives the leader the time to ship it.
func (s *shipper) isCrowded() bool {
	after, enough := s.heard.End, 2*s.Pace.PieceBytes
	if s.tip != nil {
		after, enough = s.tip.end.Position, s.Pace.PieceBytes
	}
	return s.feed.Backlog(after, enough).Bytes >= enough
}

// round reports whether it has succeeded. A replica that has led ships once more: its successor may lack the entries.
func (s *shipper) round(life, last context.Context, leads bool) bool {
	if !leads && !s.led {
		s.follow(life)
		return true
	}
	began, a := time.Now(), s.admission.Load()
	if a.place != s.tipIn {
		s.tip, s.tipIn = nil, a.place
	}
	if s.behind.Since.IsZero() && (s.tip == nil || s.feed.Backlog(s.tip.end.Position, 0).Any) {
		s.behind.Since = began
	}
	s.feed.PublishBehind(new(s.behind))
	line, err := Line{a.Archive, s.group.Identity()}, a.refusal
	if err == nil {
		err = s.ship(last, line)
	}
	if err != nil {
		if s.tip = nil; life.Err() == nil && (a.refusal == nil || began.Sub(s.behind.Since) >= s.Pace.Every) { // other nodes may still be starting
			s.fail(err)
		}
	} else if leads {
		s.beginState(life, line)
	}
	if s.led = leads; leads {
		s.feed.PublishBehind(new(s.behind))
	} else {
		s.tip, s.behind.Cause = nil, ""
		s.feed.Publish(nil)
		s.feed.PublishBehind(nil)
	}
	return err == nil
}

// fail logs a failure, and keeps it for the replica's status.
func (s *shipper) fail(err error) {
	s.behind.Cause = service.ValidText(fmt.Sprintf("%.500s", err))
	s.complain(s.group.Identity().Name, err)
}

// follow reports the lag in place of a leader that says nothing: its node may have no continuous backup, or an older release.
func (s *shipper) follow(ctx context.Context) {
	var told *replica.Behind
	if !s.feed.Backlog(s.heard.Through, 0).Any || ctx.Err() != nil {
		s.behind = replica.Behind{}
	} else if a := s.feed.AskLeader(ctx); a != nil && a.Through > s.heard.Through {
		s.heard, s.behind, s.young = *a, replica.Behind{}, false
		s.feed.Drop(a.End)
	} else if s.behind.Since = cmp.Or(s.behind.Since, time.Now()); a == nil && s.group.EngineStatus().Leader != "" {
		told = new(s.behind)
	}
	s.feed.PublishBehind(told)
}

// ship stores all that the replica had applied before the call.
func (s *shipper) ship(ctx context.Context, l Line) error {
	if s.tip == nil || time.Since(s.tipAt) > 60*s.Pace.minute() { // somebody may have deleted a part
		if err := inTurn(ctx, s.pieceTurns, func() (err error) { s.tip, err = l.readTip(ctx); return err }); err != nil {
			return err
		}
		if s.tipAt = time.Now(); s.tip.newest == nil && s.tip.end.Position == 0 && !s.young {
			s.beginAnew()
		}
	}
	t := s.tip
	for goal, began := s.group.Status().Applied, time.Now(); ; {
		s.feed.Drop(t.end.Position)
		b := s.feed.Backlog(t.end.Position, s.Pace.PieceBytes)
		if !b.Any || t.end.Position >= goal {
			s.noteShipped(b, began)
			return nil
		}
		err := inTurn(ctx, s.pieceTurns, func() error { return s.shipPiece(ctx, l, b.End) })
		if before := t.end; errors.Is(err, replica.ErrGap) && s.beginAnew() {
			s.Metrics.gaps.Add(1)
			s.Logger.Error("the continuous backup has a gap, and begins again from a new state", "group", l.Name, "after", before.String(), "why", err)
		} else if err != nil {
			return err
		}
	}
}

// beginAnew goes on at the newest snapshot, and reports whether that is any further.
func (s *shipper) beginAnew() bool {
	at := s.group.EngineStatus().Snapshot
	if at <= s.tip.end.Position {
		return false
	}
	s.tip.from, s.tip.end = at, service.LogPoint{Position: at}
	return true
}

// noteShipped gets what has come since a round began.
func (s *shipper) noteShipped(rest replica.Backlog, began time.Time) {
	if !s.tip.isRooted() {
		s.behind.Since = cmp.Or(s.behind.Since, began)
		return
	}
	if s.young = false; s.behind.Cause != "" && s.stateFailures == 0 {
		s.Logger.Info("the continuous backup works again", "group", s.group.Identity().Name)
	}
	s.heard = service.Archived{Incarnation: s.group.Identity().Incarnation, End: s.tip.end.Position, Through: s.tip.end.Position}
	if s.behind = (replica.Behind{Since: began}); !rest.Any {
		s.heard.Through, s.behind = max(s.heard.End, rest.End.Position), replica.Behind{}
	}
	s.feed.Publish(new(s.heard))
}

func (s *shipper) shipPiece(ctx context.Context, l Line, end service.LogPoint) (err error) {
	p := piece{LogPoint: end, after: s.tip.end.Position}
	p.size, err = l.put(ctx, true, func(w io.Writer) (string, error) {
		part, err := s.feed.WritePiece(ctx, p.after, end, w)
		for i := 0; err == nil && i < len(part.Machines); i++ {
			err = s.shipProgram(ctx, l, part.Machines[i], end.Position)
		}
		p.decides = part.Decides
		return l.key(logDir + p.name()), err
	})
	if err == nil {
		s.tip.add(p)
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
func (s *shipper) beginState(ctx context.Context, l Line) {
	atLeast, due := s.tip.stateDue(s.Pace)
	if !due || s.stateEnded != nil || time.Now().Before(s.noStateBefore) {
		return
	}
	ended, anew := make(chan error, 1), !s.tip.isRooted()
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
	if s.stateEnded, s.tip = nil, nil; err == nil { // the next attempt waits until the store can be listed
		s.stateFailures = 0
		return
	}
	s.noStateBefore = time.Now().Add(s.Pace.Every / 2 << min(s.stateFailures, 7))
	if s.stateFailures++; !errors.Is(err, context.Canceled) {
		s.fail(fmt.Errorf("add a state: %w", err))
	}
}
