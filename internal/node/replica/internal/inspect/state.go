package inspect

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/machine/outline"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

const (
	// After a capture, the next one waits throttleFactor times as long, and at least throttleMin. So inspection takes at
	// most a twentieth of a replica's time.
	throttleFactor = 19
	throttleMin    = 250 * time.Millisecond
	// A caller waits for a newer capture up to refreshWait, and then gets the older one.
	refreshWait = time.Second
	// A capture is dropped when nobody has read it for keepCaptureFor.
	keepCaptureFor = time.Minute
	captureTimeout = 10 * time.Minute
	partsKept      = 8
)

// throttledUntil returns when work that has just ended may be done again.
func throttledUntil(took time.Duration) time.Time {
	return time.Now().Add(max(throttleMin, throttleFactor*took))
}

// A stateCache has the one capture of the state that all requests share. It is safe for concurrent use.
//
// Invariants: at most one capture is in progress, and none begins before notBefore. Captures and reads continue when
// their callers give up, so a caller with a short timeout gets its response by retrying.
type stateCache struct {
	mu         sync.Mutex
	cached     *capture      // nil if there is none
	refreshing chan struct{} // closed when the capture has ended; nil if none is in progress
	notBefore  time.Time
	drop       *time.Timer
}

// A capture is the state in a temporary file, or the error in its place. A database's capture has no file, and only
// caches what its statements have read.
type capture struct {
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

// isCurrent is also true if the state machine is halted before its next change.
func (c *capture) isCurrent(in *Inspector) bool {
	applied := in.cfg.Progress.Position()
	return c.at >= min(applied, in.cfg.Handle.ChangedAt())
}

type partOrError struct {
	outline.Part
	err error
}

// State returns a part of this replica's state (see service.Service.State).
func (in *Inspector) State(ctx context.Context, q service.StateQuery) (service.State, error) {
	if q.Limit = cmp.Or(q.Limit, service.StateLimit); q.From < 0 || q.Limit < 0 || q.Limit > service.StateLimitMax {
		return service.State{}, engine.ErrInvalid.Because("expected a limit of at most %d, and no negative number", service.StateLimitMax)
	}
	if err := in.cfg.Handle.Life().Refusal(life.Export); err != nil { // the capture may be older than the distrust
		return service.State{}, err
	}
	if err := in.cfg.CheckFresh(ctx); err != nil {
		return service.State{}, err
	}
	c, err := in.states.get(ctx, in, in.cfg.RefuseCapture(q))
	if err != nil {
		return service.State{}, err
	}
	part, err := c.read(ctx, in.cfg.Ctx, q)
	switch {
	case errors.Is(err, outline.ErrNoPath), errors.Is(err, outline.ErrFormat):
		return service.State{}, engine.ErrInvalid.Because("%s", err)
	case err != nil && ctx.Err() == nil && c.file == nil:
		in.states.remove(c)
		return service.State{}, err
	case err != nil && ctx.Err() == nil: // the file was removed to free disk space
		in.states.remove(c)
		return service.State{}, engine.ErrBusy.Because("the capture of the state was removed meanwhile: ask again (%s)", err)
	case err != nil:
		return service.State{}, engine.ErrDeadline.Because("the capture of the state is still being read: ask again")
	}
	out := service.State{
		Number: c.number, Age: time.Since(c.taken), Current: c.isCurrent(in),
		Value: part.Value, Tables: c.file == nil, Waiting: in.callers.get(ctx, in).Waiting,
	}
	for _, cut := range part.Cuts {
		out.Cuts = append(out.Cuts, service.StateCut(cut))
	}
	return out, nil
}

// get returns the capture. If that is out of date, it returns the refusal, or without one refreshes the capture if it may
// do so soon.
func (cache *stateCache) get(ctx context.Context, in *Inspector, refusal error) (*capture, error) {
	opened, _ := in.cfg.Handle.OpenedAs()
	cache.mu.Lock()
	c := cache.cached
	isGood := c != nil && (c.err == nil && c.isCurrent(in) || errors.Is(c.err, outline.ErrFormat) && c.build == fsmhandle.BuildOf(&opened))
	if !isGood && refusal != nil {
		cache.mu.Unlock()
		return nil, refusal
	}
	if !isGood && cache.refreshing == nil && time.Until(cache.notBefore) < refreshWait/2 {
		cache.refreshing = make(chan struct{})
		go cache.refresh(in, cache.notBefore)
	}
	refreshing := cache.refreshing
	cache.keep()
	cache.mu.Unlock()

	if refreshing != nil {
		var timeout <-chan time.Time
		if c != nil && c.err == nil {
			timeout = time.After(deadlines.WithinHalf(ctx, refreshWait))
		}
		select {
		case <-refreshing:
		case <-timeout:
		case <-ctx.Done():
			return nil, engine.ErrDeadline.Because("the state is still being captured: ask again")
		}
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	switch c = cache.cached; {
	case c == nil:
		return nil, engine.ErrBusy.Because("the state is captured again in %s: ask again then", time.Until(cache.notBefore).Round(time.Second))
	case errors.Is(c.err, outline.ErrFormat):
		return nil, engine.ErrUnsupported.Because("%s, so only its queries can show its state", c.err)
	}
	return c, c.err
}

// Forget drops the capture of the state, unless it was asked for after the given time.
func (in *Inspector) Forget(through time.Time) {
	in.states.mu.Lock()
	c := in.states.cached
	in.states.mu.Unlock()
	if c != nil && !c.taken.After(through) {
		in.states.remove(c)
	}
}

// keep postpones the removal of the capture. The caller holds mu.
func (cache *stateCache) keep() {
	if cache.drop != nil {
		cache.drop.Stop()
	}
	if c := cache.cached; c != nil && c.file != nil {
		cache.drop = time.AfterFunc(max(keepCaptureFor, time.Until(cache.notBefore)), func() { cache.remove(c) })
	}
}

func (cache *stateCache) remove(c *capture) {
	cache.mu.Lock()
	if cache.cached == c {
		cache.cached = nil
	}
	cache.mu.Unlock()
	c.close()
}

func (cache *stateCache) refresh(in *Inspector, notBefore time.Time) {
	notify.Sleep(in.cfg.Ctx, time.Until(notBefore))
	c := &capture{taken: time.Now(), reading: make(chan struct{}, 1), parts: map[service.StateQuery]partOrError{}}
	if c.err = c.take(in); c.err != nil {
		c.close()
		c.file = nil
	}
	took := time.Since(c.taken)
	switch {
	case !c.given.IsZero(): // waiting for a busy state machine does not count as work
		took = min(took, 2*(in.cfg.CaptureTook()+time.Since(c.given)))
	case errors.Is(c.err, engine.ErrMachineDown) && !in.cfg.SnapshotsFail(): // nor does waiting for one that is starting
		took = 0
	}
	cache.mu.Lock()
	old := cache.cached
	close(cache.refreshing)
	cache.cached, cache.refreshing, cache.notBefore = c, nil, throttledUntil(took)
	cache.keep()
	cache.mu.Unlock()
	if old != nil && old.file != nil {
		old.reading <- struct{}{} // a read that has begun may end
		old.close()
		<-old.reading
	}
}

// take captures the state as a backup does, and so through a follower if captures are long.
func (c *capture) take(in *Inspector) (err error) {
	ctx, cancel := context.WithTimeout(in.cfg.Ctx, captureTimeout)
	defer cancel()
	opened, _ := in.cfg.Handle.OpenedAs()
	if c.build = fsmhandle.BuildOf(&opened); opened.Capabilities.SQL {
		c.at, c.number, _, _ = in.cfg.Progress.Get()
		c.reader = outline.Tables(in.RunStatement)
		return nil
	}
	if c.file, err = in.cfg.Staged.Temp(staging.Shown); err != nil {
		return err
	}
	c.unhook = context.AfterFunc(in.cfg.Ctx, c.file.Remove)
	to := &formatChecker{file: c.file}
	err = in.cfg.Capture(ctx, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		defer w.Machine.Release()
		c.at, c.number, c.given = at, w.Info.Number, time.Now()
		buffered := bufio.NewWriterSize(to, statefile.ChunkBytes)
		_, err := w.Machine.WriteTo(statefile.Paced(ctx, buffered, w.BytesPerSec))
		return cmp.Or(err, buffered.Flush())
	})
	if err = cmp.Or(to.refusal, c.file.Blame(err)); err == nil {
		c.reader, err = outline.Open(ctx, io.NewSectionReader(c.file, 0, to.size), c.build.Interpreter)
	}
	return err
}

// A formatChecker ends a capture whose first bytes show that it cannot be read.
type formatChecker struct {
	file    io.Writer
	size    int64
	refusal error
}

func (w *formatChecker) Write(b []byte) (int, error) {
	if w.size == 0 && !outline.MayRead(b) {
		w.refusal = outline.ErrFormat
		return 0, w.refusal
	}
	w.size += int64(len(b))
	return w.file.Write(b)
}

func (c *capture) close() {
	if c.file != nil {
		c.unhook()
		c.file.Remove()
	}
}

// read returns a part. One is read at a time, for as long as the replica lives, and the last few are kept.
func (c *capture) read(ctx, life context.Context, q service.StateQuery) (outline.Part, error) {
	kept := func() (p partOrError, ok bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		p, ok = c.parts[q]
		return p, ok
	}
	if p, ok := kept(); ok {
		return p.Part, p.err
	}
	select {
	case c.reading <- struct{}{}:
	case <-ctx.Done():
		return outline.Part{}, ctx.Err()
	}
	done := make(chan partOrError, 1)
	go func() {
		defer func() { <-c.reading }()
		p, ok := kept()
		if !ok {
			p.Part, p.err = c.reader.Read(life, q.Path, q.From, q.Limit)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.parts) == partsKept {
			clear(c.parts)
		}
		c.parts[q] = p
		done <- p
	}()
	select {
	case p := <-done:
		return p.Part, p.err
	case <-ctx.Done():
		return outline.Part{}, ctx.Err()
	}
}
