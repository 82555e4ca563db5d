package replica

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// sessionBatches lets sessions that open or close at about the same time share an entry. Each entry ends the machine's
// batch of commands, and costs a tick if a session ends. The applier cannot join entries itself: replicas batch
// differently, and their machines must get the same ticks.
//
// The zero value is ready, and safe for concurrent use.
type sessionBatches struct {
	mu   sync.Mutex
	last *sessionBatch
}

// sessionGatherMax is how long a batch waits for the answer to the one before. It keeps distant nodes from adding a round trip.
const sessionGatherMax = 5 * time.Millisecond

type sessionBatch struct {
	// These are guarded by sessionBatches.mu.
	entry          []byte // a codec.ControlSessions
	count, waiting int
	isSealed       bool

	cancel context.CancelFunc
	done   chan struct{}
	err    error // set before "done" is closed
}

// sessionRefusals is the answer to a codec.ControlSessions. It has an error or nil for each part.
type sessionRefusals []error

func (r sessionRefusals) Error() string { return "some sessions may have been refused" }

// changeSession proposes a codec.ControlOpenSession or a codec.ControlCloseSession, and waits for the answer.
func (p *proposer) changeSession(ctx context.Context, body []byte) error {
	if !p.batchesSessions() || ctx.Err() != nil {
		_, err := p.control(ctx, body)
		return err
	}
	b, i := p.sessions.join(p, body)
	defer p.sessions.leave(b)
	select {
	case <-b.done:
	case <-ctx.Done():
		return errUnanswered(ctx.Err())
	}
	if refusals, ok := errors.AsType[sessionRefusals](b.err); ok {
		return refusals[i]
	}
	return b.err
}

// batchesSessions reports whether the machine that will execute the next entry wants its notices in one tick. An opening
// makes a notice too, if it evicts a session. During a replay or an upgrade, that machine is not known.
func (p *proposer) batchesSessions() bool {
	if p.level.Load() < level.SessionBatches || !p.life().IsSound() || p.upgrading.Load() != nil {
		return false
	}
	opened, _ := p.handle.OpenedAs()
	return opened.Capabilities.BatchedNotices || !opened.Capabilities.Callers
}

// join returns a batch, and the place of the body in it.
func (s *sessionBatches) join(p *proposer, body []byte) (*sessionBatch, int) {
	part := codec.AppendBytes(nil, body)
	s.mu.Lock()
	defer s.mu.Unlock()
	if before := s.last; before == nil || before.isSealed || len(before.entry)+len(part) > service.ControlBytesMax {
		ctx, cancel := context.WithCancel(context.Background())
		s.last = &sessionBatch{entry: []byte{byte(codec.ControlSessions)}, cancel: cancel, done: make(chan struct{})}
		go s.propose(ctx, p, before, s.last)
	}
	b := s.last
	b.entry = append(b.entry, part...)
	b.count++
	b.waiting++
	return b, b.count - 1
}

// leave gives the batch up with its last caller.
func (s *sessionBatches) leave(b *sessionBatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b.waiting--
	if b.waiting == 0 {
		b.isSealed = true
		b.cancel()
	}
}

func (s *sessionBatches) propose(ctx context.Context, p *proposer, before, b *sessionBatch) {
	if before != nil {
		select {
		case <-before.done:
		case <-ctx.Done():
		case <-time.After(sessionGatherMax):
		}
	}
	s.mu.Lock()
	b.isSealed = true
	s.mu.Unlock()
	_, b.err = p.control(ctx, b.entry)
	close(b.done)
}

// changeSessions executes a codec.ControlSessions. Its results are those of executeControl.
func (a *applier) changeSessions(d *codec.Decoder, at engine.Position) (refusal, err error) {
	var refusals sessionRefusals
	var notices []fsm.Notice
	for len(d.Rest) > 0 {
		part := codec.Decoder{Rest: d.Bytes()}
		c := a.readSessionChange(codec.Control(part.Byte()), &part)
		if part.Bad || c.kind != codec.ControlOpenSession && c.kind != codec.ControlCloseSession {
			return nil, unknownEntry(at, errUnknownControl)
		}
		notices, refusal = a.openOrClose(notices, &c, at)
		refusals = append(refusals, refusal)
	}
	return refusals, a.tell(at, notices...)
}
