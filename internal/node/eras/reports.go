package eras

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// The package has two entries of its own, which the host never sees. Both are control entries that begin
// with ownPrefix, as no entry of the framework does. A seal continues with 'S' and the next era's ID. The
// first entry of an era continues with 'B': it proves that the engine works, and gives an idle group a
// position for its first snapshot.
const (
	ownPrefix  = "\x00diarchy era "
	sealPrefix = "\x00diarchy era S"
	beginData  = "\x00diarchy era B"
	ownRef     = math.MaxUint64
)

func sealData(next uint64) []byte { return binary.LittleEndian.AppendUint64([]byte(sealPrefix), next) }

// SealOf returns the ID of the next era if an entry of an engine's own log is a seal.
func SealOf(e *engine.Entry) (next uint64, ok bool) {
	if e.Kind != engine.KindControl || len(e.Data) != len(sealPrefix)+8 || !bytes.HasPrefix(e.Data, []byte(sealPrefix)) {
		return 0, false
	}
	return binary.LittleEndian.Uint64(e.Data[len(sealPrefix):]), true
}

// IsOwn reports whether an entry of an engine's own log belongs to this package.
func IsOwn(e *engine.Entry) bool {
	return e.Kind == engine.KindControl && bytes.HasPrefix(e.Data, []byte(ownPrefix))
}

func firstSeal(entries []engine.Entry) *engine.Entry {
	for i := range entries {
		if entries[i].Kind == engine.KindControl {
			if _, ok := SealOf(&entries[i]); ok {
				return &entries[i]
			}
		}
	}
	return nil
}

// translate returns the entries in (after, through] as the host sees them. It may use the given buffer,
// or return the engine's slice. No seal may be before "through".
func (e *era) translate(buffer, entries []engine.Entry, after, through engine.Position) []engine.Entry {
	if n := len(entries); e.isPlain() && (n == 0 || entries[0].Position > after && entries[n-1].Position <= through && !IsOwn(&entries[n-1])) {
		return entries
	}
	buffer = slices.Grow(buffer[:0], len(entries))
	for i := range entries {
		if x := &entries[i]; after < x.Position && x.Position <= through && !IsOwn(x) {
			buffer = append(buffer, engine.Entry{Position: e.global(x.Position), Term: e.term(x.Term), Kind: x.Kind, Data: x.Data})
		}
	}
	return buffer
}

// Announce implements engine.Host.
func (e *era) Announce(entries []engine.Entry, through engine.Position) {
	l := e.log
	l.mu.Lock()
	if e.sealed() == 0 {
		if seal := firstSeal(entries); seal != nil {
			through = seal.Position
			e.sealedFor, _ = SealOf(seal)
			e.mayEnd.Store(true)
			e.end.Store(uint64(through))
		}
		if e.through = max(e.through, through); e.live {
			e.pass(entries, through)
		}
		l.enterIfSealed()
	}
	e.unlockAndSettle()
}

// pass announces entries to the host. The caller holds mu.
func (e *era) pass(entries []engine.Entry, through engine.Position) {
	if through <= e.passed {
		return
	}
	l := e.log
	own := e.translate(l.scratch, entries, e.passed, through)
	e.passed = through
	if l.host.Announce(own, e.global(through)); !e.isPlain() {
		clear(own)
		l.scratch = own
	}
}

// Install implements engine.Host.
func (e *era) Install(at engine.Position) {
	e.log.mu.Lock()
	if e.sealed() == 0 || at < e.sealed() {
		if e.installed, e.through = max(e.installed, at), max(e.through, at); e.live {
			e.passInstall()
		}
	}
	e.unlockAndSettle()
}

// passInstall tells the host of the engine's snapshot. The caller holds mu.
func (e *era) passInstall() {
	e.passed = max(e.passed, e.installed)
	e.log.host.Install(e.global(e.installed))
}

// enterIfSealed goes on in the next era if the present one has ended, and the host has been told all of it.
// The caller holds mu.
func (l *Log) enterIfSealed() {
	r := l.row.Load()
	if r.now.sealed() == 0 || !r.now.live || r.next == nil || r.now.sealedFor != r.next.ID {
		return
	}
	r.next.base.Store(uint64(r.now.global(r.now.sealed())))
	l.row.Store(&row{before: r.now, now: r.next})
	l.workers.Go(func() {
		l.changed.Raise()
		r.next.catchUp()
		r.now.metrics.hide()
		r.next.metrics.show()
	})
}

// catchUp passes on what the era's engine had announced before its base was known, and makes the era live.
func (e *era) catchUp() {
	l := e.log
	for l.ctx.Err() == nil {
		l.mu.Lock()
		if e.installed > e.passed {
			e.passInstall()
		}
		if e.live = e.passed >= e.through; e.live {
			l.enterIfSealed()
			l.mu.Unlock()
			return
		}
		from := e.passed + 1
		l.mu.Unlock()
		entries, through, err := e.engine.Entries(from, 4<<20)
		if err == nil && through >= from {
			l.mu.Lock()
			e.pass(entries, min(through, e.through)) // what has not been announced may be behind a seal
			l.mu.Unlock()
		} else if at := e.engine.Status().Snapshot; at >= from {
			e.Install(at) // the host may have been quicker, and its own snapshot has replaced the entries
		} else { // a snapshot is being installed, or the engine has failed and will be closed
			select {
			case <-time.After(10 * time.Millisecond):
			case <-l.ctx.Done():
			}
		}
	}
}

// Resolve implements engine.Host.
func (e *era) Resolve(outcomes []engine.Outcome) {
	if e.Number == 0 && !e.mayEnd.Load() {
		e.log.host.Resolve(outcomes)
		return
	}
	buffer := outcomeBuffers.Get().(*[]engine.Outcome)
	known := (*buffer)[:0]
	for _, o := range outcomes {
		switch {
		case o.Ref == ownRef && o.Err != nil:
			select {
			case e.failed <- o.Err:
			default:
			}
		case o.Ref == ownRef:
		case o.Err != nil:
			known = append(known, o)
		case e.isSettled(o.Position):
			known = append(known, engine.Outcome{Ref: o.Ref, Position: e.global(o.Position)})
		default:
			e.settle(o.Position, func(err error) { e.log.host.Resolve([]engine.Outcome{e.outcome(o, err)}) })
		}
	}
	if len(known) > 0 {
		e.log.host.Resolve(known)
	}
	*buffer = known
	outcomeBuffers.Put(buffer)
}

// outcomeBuffers is a pool, because an engine may call Resolve from several goroutines.
var outcomeBuffers = sync.Pool{New: func() any { return new([]engine.Outcome) }}

func (e *era) outcome(o engine.Outcome, err error) engine.Outcome {
	switch {
	case err == nil:
		return engine.Outcome{Ref: o.Ref, Position: e.global(o.Position)}
	case errors.Is(err, engine.ErrStopped):
		err = engine.ErrMaybe.Because("the replica was closed while the group was switching its engine")
	}
	return engine.Outcome{Ref: o.Ref, Err: err}
}

// A position that an engine names, for a proposal or a read, counts only if no seal is at or before it. An
// engine can name a position that it has not announced yet. The position is then unsettled.
type unsettled struct {
	at   engine.Position
	done func(error)
}

// isSettled reports whether a position counts, as far as that can be told without a lock.
func (e *era) isSettled(at engine.Position) bool {
	reported := engine.Position(e.reported.Load()) // first, because it is stored after the seal
	if end := e.sealed(); end != 0 {
		return at < end
	}
	return at <= reported || !e.mayEnd.Load()
}

// settle calls the function as soon as it is known whether a position counts, with nil if it does.
func (e *era) settle(at engine.Position, done func(error)) {
	e.log.mu.Lock()
	e.unsettled = append(e.unsettled, unsettled{at, done})
	e.unlockAndSettle()
}

// unlockAndSettle releases mu, and then answers those who wait for a position that has been settled.
func (e *era) unlockAndSettle() {
	e.reported.Store(uint64(e.through))
	if len(e.unsettled) == 0 {
		e.log.mu.Unlock()
		return
	}
	var ready []unsettled
	closed := e.log.ctx.Err() != nil
	e.unsettled = slices.DeleteFunc(e.unsettled, func(u unsettled) bool {
		over := closed || e.sealed() != 0 || u.at <= e.through
		if over {
			ready = append(ready, u)
		}
		return over
	})
	end, through := e.sealed(), e.through
	e.log.mu.Unlock()
	for _, u := range ready {
		switch {
		case end != 0 && u.at >= end:
			u.done(errVoid)
		case end == 0 && closed && u.at > through:
			u.done(engine.ErrStopped)
		default:
			u.done(nil)
		}
	}
}
