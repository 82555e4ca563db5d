package replica

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/machine/outline"
)

const (
	// After work for those who look, a replica rests restFactor times as long, and at least restMin. So whatever
	// they ask, it spends at most a twentieth of its time on their captures.
	restFactor = 19
	restMin    = 250 * time.Millisecond
	// A caller waits for a newer capture up to renewalPatience, and then gets the older one.
	renewalPatience = time.Second
	// A capture is dropped when nobody has looked for exhibitLinger.
	exhibitLinger = time.Minute
	exhibitWithin = 10 * time.Minute
	partsKept     = 8
)

// restAfter returns when work that has just ended may be done again.
func restAfter(took time.Duration) time.Time {
	return time.Now().Add(max(restMin, restFactor*took))
}

// A showcase has the one capture of the state that all who look share. It is safe for concurrent use.
//
// Invariants: at most one capture is under way, and none begins before "rested". Captures and reads go on when
// their callers give up, so a caller with little time gets its answer by asking again.
type showcase struct {
	changedAt atomic.Uint64 // see outdate

	mu       sync.Mutex
	shown    *exhibit      // nil if there is none
	renewing chan struct{} // closed when the capture has ended; nil if none is under way
	rested   time.Time
	drop     *time.Timer
}

// outdate is called before the machine gets a command, a tick or another state at a position. Other entries of the log
// leave a capture current. Only the applier's goroutine may call it.
func (c *showcase) outdate(at engine.Position) {
	c.changedAt.Store(max(uint64(at), c.changedAt.Load()))
}

// An exhibit is one capture in a temporary file, or the error in its place. That of a database has no
// file, and only keeps what its statements have read.
type exhibit struct {
	at     engine.Position
	number uint64
	build  service.Build
	taken  time.Time // when the capture was asked for
	given  time.Time // when its writing began
	err    error
	file   *staging.File
	unhook func() bool
	reader outline.Reader

	reading chan struct{} // holds one token while the file is read
	mu      sync.Mutex
	parts   map[service.StateQuery]partOrError
}

// isCurrent is also true if the machine is halted before its next change.
func (e *exhibit) isCurrent(s *shared) bool {
	applied := s.progress.Position()
	return e.at >= min(applied, engine.Position(s.showcase.changedAt.Load()))
}

type partOrError struct {
	outline.Part
	err error
}

// State returns a part of this replica's state (see service.Inspector).
func (g *Group) State(ctx context.Context, q service.StateQuery) (service.State, error) {
	if q.Limit = cmp.Or(q.Limit, service.StateLimit); q.From < 0 || q.Limit < 0 || q.Limit > service.StateLimitMax {
		return service.State{}, engine.ErrInvalid.Because("expected a limit of at most %d, and no negative number", service.StateLimitMax)
	}
	s := g.a.shared
	if err := s.checkGate(life.Export); err != nil { // the capture may be older than the distrust
		return service.State{}, err
	}
	if err := g.freshness.checkInspection(ctx); err != nil {
		return service.State{}, err
	}
	e, err := s.showcase.get(ctx, s, s.refusesCaptureFor(q))
	if err != nil {
		return service.State{}, err
	}
	part, err := e.read(ctx, s.ctx, q)
	switch {
	case errors.Is(err, outline.ErrNoPath), errors.Is(err, outline.ErrFormat):
		return service.State{}, engine.ErrInvalid.Because("%s", err)
	case err != nil && ctx.Err() == nil && e.file == nil:
		s.showcase.remove(e)
		return service.State{}, err
	case err != nil && ctx.Err() == nil: // the file has made way
		s.showcase.remove(e)
		return service.State{}, engine.ErrBusy.Because("the capture of the state was removed meanwhile: ask again (%s)", err)
	case err != nil:
		return service.State{}, engine.ErrDeadline.Because("the capture of the state is still being read: ask again")
	}
	out := service.State{Number: e.number, Age: time.Since(e.taken), Current: e.isCurrent(s), Value: part.Value, Tables: e.file == nil, Waiting: s.roster.get(ctx, s).Waiting}
	for _, c := range part.Cuts {
		out.Cuts = append(out.Cuts, service.StateCut(c))
	}
	return out, nil
}

// refusesCaptureFor returns why a look is not worth a new capture, or nil.
func (s *shared) refusesCaptureFor(q service.StateQuery) error {
	if opened, _ := s.handle.OpenedAs(); opened.Capabilities.SQL {
		return nil
	}
	if f := s.unsaved.last.Load(); f != nil { // each try may kill the machine
		return f.refusal(s.cfg.Identity.Name)
	}
	if q.Unasked && s.captures.areLong() && !s.captures.borrower.applies() && s.life().Halt() == nil {
		return engine.ErrConflict.Because("a capture would stop this group for about %s, because it has no other replica: 'diarchy group state %s' takes one all the same",
			s.captures.took().Round(100*time.Millisecond), s.cfg.Identity.Name)
	}
	return nil
}

// get returns the capture. If that is out of date, it returns the refusal, or without one renews the capture if it may do so soon.
func (c *showcase) get(ctx context.Context, s *shared, refusal error) (*exhibit, error) {
	opened, _ := s.handle.OpenedAs()
	c.mu.Lock()
	e := c.shown
	isGood := e != nil && (e.err == nil && e.isCurrent(s) || errors.Is(e.err, outline.ErrFormat) && e.build == fsmhandle.BuildOf(&opened))
	if !isGood && refusal != nil {
		c.mu.Unlock()
		return nil, refusal
	}
	if !isGood && c.renewing == nil && time.Until(c.rested) < renewalPatience/2 {
		c.renewing = make(chan struct{})
		go c.renew(s, c.rested)
	}
	renewing := c.renewing
	c.keep()
	c.mu.Unlock()

	if renewing != nil {
		var impatient <-chan time.Time
		if e != nil && e.err == nil {
			impatient = time.After(withinHalf(ctx, renewalPatience))
		}
		select {
		case <-renewing:
		case <-impatient:
		case <-ctx.Done():
			return nil, engine.ErrDeadline.Because("the state is still being captured: ask again")
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e = c.shown; {
	case e == nil:
		return nil, engine.ErrBusy.Because("the state is captured again in %s: ask again then", time.Until(c.rested).Round(time.Second))
	case errors.Is(e.err, outline.ErrFormat):
		return nil, engine.ErrUnsupported.Because("%s, so only its queries can show its state", e.err)
	}
	return e, e.err
}

// keep puts the removal of the capture off. The caller holds mu.
func (c *showcase) keep() {
	if c.drop != nil {
		c.drop.Stop()
	}
	if e := c.shown; e != nil && e.file != nil {
		c.drop = time.AfterFunc(max(exhibitLinger, time.Until(c.rested)), func() { c.remove(e) })
	}
}

func (c *showcase) remove(e *exhibit) {
	c.mu.Lock()
	if c.shown == e {
		c.shown = nil
	}
	c.mu.Unlock()
	e.close()
}

func (c *showcase) renew(s *shared, rested time.Time) {
	notify.Sleep(s.ctx, time.Until(rested))
	e := &exhibit{taken: time.Now(), reading: make(chan struct{}, 1), parts: map[service.StateQuery]partOrError{}}
	if e.err = e.capture(s); e.err != nil {
		e.close()
		e.file = nil
	}
	took := time.Since(e.taken)
	switch {
	case !e.given.IsZero(): // the wait for a busy machine is no work
		took = min(took, 2*(s.captures.took()+time.Since(e.given)))
	case errors.Is(e.err, engine.ErrMachineDown) && s.unsaved.last.Load() == nil: // nor is that for one that is starting
		took = 0
	}
	c.mu.Lock()
	old := c.shown
	close(c.renewing)
	c.shown, c.renewing, c.rested = e, nil, restAfter(took)
	c.keep()
	c.mu.Unlock()
	if old != nil && old.file != nil {
		old.reading <- struct{}{} // a read that has begun may end
		old.close()
		<-old.reading
	}
}

// capture takes the state as a backup does, and so through a follower if captures are long.
func (e *exhibit) capture(s *shared) (err error) {
	ctx, cancel := context.WithTimeout(s.ctx, exhibitWithin)
	defer cancel()
	opened, _ := s.handle.OpenedAs()
	if e.build = fsmhandle.BuildOf(&opened); opened.Capabilities.SQL {
		e.at, e.number, _, _ = s.progress.Get()
		e.reader = outline.Tables(s.runStatement)
		return nil
	}
	if e.file, err = s.staged.Temp(staging.Shown); err != nil {
		return err
	}
	e.unhook = context.AfterFunc(s.ctx, e.file.Remove)
	to := &exhibitWriter{file: e.file}
	err = s.captures.withState(ctx, forLook, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		defer w.Machine.Release()
		e.at, e.number, e.given = at, w.Info.Number, time.Now()
		buffered := bufio.NewWriterSize(to, statefile.ChunkBytes)
		_, err := w.Machine.WriteTo(statefile.Paced(ctx, buffered, w.BytesPerSec))
		return cmp.Or(err, buffered.Flush())
	})
	if err = cmp.Or(to.refusal, e.file.Blame(err)); err == nil {
		e.reader, err = outline.Open(ctx, io.NewSectionReader(e.file, 0, to.size), e.build.Interpreter)
	}
	return err
}

// An exhibitWriter ends a capture whose first bytes show that it cannot be read.
type exhibitWriter struct {
	file    io.Writer
	size    int64
	refusal error
}

func (w *exhibitWriter) Write(b []byte) (int, error) {
	if w.size == 0 && !outline.MayRead(b) {
		w.refusal = outline.ErrFormat
		return 0, w.refusal
	}
	w.size += int64(len(b))
	return w.file.Write(b)
}

func (e *exhibit) close() {
	if e.file != nil {
		e.unhook()
		e.file.Remove()
	}
}

// read returns a part. One is read at a time, for as long as the replica lives, and the last few are kept.
func (e *exhibit) read(ctx, life context.Context, q service.StateQuery) (outline.Part, error) {
	kept := func() (p partOrError, ok bool) {
		e.mu.Lock()
		defer e.mu.Unlock()
		p, ok = e.parts[q]
		return p, ok
	}
	if p, ok := kept(); ok {
		return p.Part, p.err
	}
	select {
	case e.reading <- struct{}{}:
	case <-ctx.Done():
		return outline.Part{}, ctx.Err()
	}
	done := make(chan partOrError, 1)
	go func() {
		defer func() { <-e.reading }()
		p, ok := kept()
		if !ok {
			p.Part, p.err = e.reader.Read(life, q.Path, q.From, q.Limit)
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		if len(e.parts) == partsKept {
			clear(e.parts)
		}
		e.parts[q] = p
		done <- p
	}()
	select {
	case p := <-done:
		return p.Part, p.err
	case <-ctx.Done():
		return outline.Part{}, ctx.Err()
	}
}
