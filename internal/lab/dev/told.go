package dev

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// This file checks what a group tells its clients later: it must survive the death of the leader.

const (
	toldPrefix = "check/told/"
	lockKey    = toldPrefix + "lock"
	timerKey   = toldPrefix + "timer"
	timerTTL   = time.Second
)

// pending is what a subject has begun before its leader is killed.
type pending struct {
	holder *client.Lock
	waiter chan grant
	events chan followed // the topics, up to the key's expiry or an error
}

type grant struct {
	lock *client.Lock
	err  error
}

// beginWaiting leaves a lock with a waiter, a key that expires soon, and a client that follows the events.
func (s *subject) beginWaiting(ctx context.Context) error {
	g, store := s.store.group, s.store.group.KV()
	_, _, before, err := store.Get(ctx, lockKey, client.ReadOptions{})
	if err != nil {
		return err
	}
	holder, err := store.Lock(ctx, lockKey, client.LockOptions{})
	if err != nil {
		return err
	}
	p := pending{holder, make(chan grant, 1), make(chan followed, 1)}
	s.pending = p
	later := context.WithoutCancel(ctx) // closing the client ends both goroutines
	go func() {
		lock, err := store.Lock(later, lockKey, client.LockOptions{})
		p.waiter <- grant{lock, err}
	}()
	go func() { p.events <- topics(later, g, before) }()
	if _, err := g.WaitAfter(ctx, client.Token{History: before.History, Number: holder.Token()}); err != nil {
		return fmt.Errorf("a second client has not begun to wait for the lock: %w", err)
	}
	_, err = store.Put(ctx, timerKey, nil, timerTTL)
	return err
}

// wantedTopics are those of the grant, the put and the expiry.
var wantedTopics = []string{lockKey, timerKey, timerKey}

// followed has the topics that a client has seen, and why it saw no more.
type followed struct {
	topics []string
	err    error
}

func topics(ctx context.Context, g *client.Group, after client.Token) (seen followed) {
	for e, err := range g.Events(ctx, toldPrefix, client.EventOptions{Prefix: true, AfterCommand: after}) {
		if err != nil {
			return followed{seen.topics, err}
		}
		if seen.topics = append(seen.topics, e.Topic); len(seen.topics) == len(wantedTopics) {
			break
		}
	}
	return seen
}

func (s *subject) awaitExpiry(ctx context.Context) error {
	select {
	case seen := <-s.pending.events:
		if seen.err != nil {
			return fmt.Errorf("after the events %q: %w", seen.topics, seen.err)
		} else if !slices.Equal(seen.topics, wantedTopics) {
			return fmt.Errorf(mark.Unsafe+"the events are %q, not %q", seen.topics, wantedTopics)
		}
	case <-ctx.Done():
		return fmt.Errorf("no event has told of the expiry of key %s, whose ttl is %s", timerKey, timerTTL)
	}
	if _, found, err := s.store.get(ctx, timerKey); err != nil {
		return err
	} else if found {
		return fmt.Errorf(mark.Unsafe+"key %s exists after the event of its expiry", timerKey)
	}
	s.say("a timer set under the dead leader has fired: its key expired")
	s.say("a client has followed the events across the failure: %d, in order, the expiry last", len(wantedTopics))
	return nil
}

func (s *subject) passLock(ctx context.Context) error {
	p := s.pending
	if len(p.waiter) > 0 {
		return fmt.Errorf("the waiter has stopped waiting while the lock is held: %v", <-p.waiter)
	}
	if err := p.holder.Unlock(ctx); err != nil {
		return err
	}
	select {
	case next := <-p.waiter:
		if next.err != nil {
			return next.err
		}
		if next.lock.Token() <= p.holder.Token() {
			return fmt.Errorf(mark.Unsafe+"token %d follows token %d", next.lock.Token(), p.holder.Token())
		}
		s.say("a lock has kept its holder and its waiter, and passed on: token %d, then %d", p.holder.Token(), next.lock.Token())
		return next.lock.Unlock(ctx)
	case <-ctx.Done():
		return fmt.Errorf("the lock was released, but its waiter has not got it: %w", ctx.Err())
	}
}
