package server

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// waitForChange implements blocking queries. If the request has ?index=N, it returns when a key that the
// query reads has changed after command N, when the history has ended, or when the time in ?wait is over.
// Without ?changed it also returns at any command after N.
func (s *Server) waitForChange(r *request, query []byte) error {
	index, ok, badIndex := r.number("index")
	wait, badWait := r.duration("wait")
	changed, badChanged := r.flag("changed")
	if err := cmp.Or(badIndex, badWait, badChanged); err != nil {
		return err
	}
	if !ok {
		const needsIndex = "?%s needs ?index, the number of the last command that you have seen"
		if wait != 0 {
			return engine.ErrInvalid.Because(needsIndex, "wait")
		} else if changed {
			return engine.ErrInvalid.Because(needsIndex, "changed")
		}
		return nil
	}
	seen, err := tokenFrom(r.Header)
	if err != nil {
		return err
	}
	uses, err := kv.Uses(query)
	if err != nil {
		return err
	}
	if err := s.checkWait(r, query); err != nil {
		return err
	}
	ctx, cancel := s.waitContext(r.Context(), cmp.Or(wait, usualWait))
	defer cancel()
	// A new history is a change like any other. If the request names the old one, the read refuses it.
	if err := s.awaitChange(ctx, r.group, uses[0], service.Token{History: seen.History, Number: index}, changed); !errors.Is(err, engine.ErrOtherHistory) {
		return err
	}
	return nil
}

// checkWait returns an error unless a request may wait for the keys of a query. The end of a wait tells
// that they have changed, so it needs the right to read them.
func (s *Server) checkWait(r *request, query []byte) error {
	ctx, cancel := s.waitContext(r.Context(), s.cfg.RequestTimeout)
	defer cancel()
	if err := s.requireKV(ctx, r.group); err != nil {
		return err
	}
	return s.checkData(ctx, r.who, reader, r.group, query)
}

// reachIndexWithin is how long a blocking query waits for the command that its client has seen.
const reachIndexWithin = 3 * time.Second

func (s *Server) awaitChange(ctx context.Context, group string, keys kv.Use, after service.Token, onlyKeys bool) error {
	if after.History == (engine.UUID{}) && after.Number > 0 {
		// Without a history, the only sign of a new group is that it does not reach the index.
		limited, cancel := context.WithTimeout(ctx, reachIndexWithin)
		defer cancel()
		now, err := s.svc.WaitAfter(limited, group, service.Token{Number: after.Number - 1})
		if err != nil || now.Number < after.Number {
			return err
		}
		after.History = now.History
	}
	switch {
	case after.Number == 0: // the client has seen nothing, and any state is news
	case onlyKeys:
		if err := s.awaitEvent(ctx, group, keys, after); !errors.Is(err, engine.ErrUnsupported) {
			return err
		}
	default:
		return s.awaitCommandOrEvent(ctx, group, keys, after)
	}
	_, err := s.svc.WaitAfter(ctx, group, after)
	return err
}

// awaitCommandOrEvent waits for the next command, and meanwhile for an expiry of the keys, which is no command.
func (s *Server) awaitCommandOrEvent(ctx context.Context, group string, keys kv.Use, after service.Token) error {
	var events sync.WaitGroup
	defer events.Wait()
	waiting, end := context.WithCancel(ctx)
	defer end()
	events.Go(func() {
		if s.awaitEvent(waiting, group, keys, after) == nil { // after an error only commands count
			end()
		}
	})
	_, err := s.svc.WaitAfter(waiting, group, after)
	if waiting.Err() != nil && ctx.Err() == nil {
		return nil
	}
	return err
}

// doubtfulWait is the wait of a blocking query whose key has expired after the group's last command, but
// before the request. An expiry has no number, so nobody knows whether the client has seen it. If it has
// not, it must not wait long. If it has, it must not ask again without a pause.
const doubtfulWait = time.Second

// awaitEvent returns when the keys have changed after a command, or when ctx ends.
func (s *Server) awaitEvent(ctx context.Context, group string, keys kv.Use, after service.Token) error {
	present, err := s.firstEvent(ctx, group, keys, service.EventPosition{})
	if err != nil {
		return unlessEnded(ctx, err)
	}
	now, at := present.Position, service.AfterCommand(after)
	idle := now.History == after.History && now.Number == after.Number
	for ctx.Err() == nil {
		page, err := s.firstEvent(ctx, group, keys, at)
		switch compacted := errors.Is(err, engine.ErrCompacted); {
		case compacted && idle && at.Compare(now) < 0: // the replica has started from a snapshot
			at = now
		case compacted:
			return nil
		case err != nil:
			return unlessEnded(ctx, err)
		case len(page.Events) == 0:
			at = page.Position
		case idle && page.Events[0].Position.Compare(now) <= 0:
			limited, cancel := context.WithTimeout(ctx, doubtfulWait)
			_, _ = s.firstEvent(limited, group, keys, now) // the read has the same errors
			cancel()
			return nil
		default:
			return nil
		}
	}
	return nil
}

// unlessEnded drops the error of a wait on another node that has merely run out of time.
func unlessEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, engine.ErrDeadline) {
		return nil
	}
	return err
}

// firstEvent waits for the first change of some keys after a position.
func (s *Server) firstEvent(ctx context.Context, group string, keys kv.Use, after service.EventPosition) (service.EventPage, error) {
	return s.svc.NextEvents(ctx, group, service.EventQuery{Topic: keys.Key, Prefix: keys.Prefix, After: after, First: true, Client: tabOf(ctx).owner})
}
