package router

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestRuleForRetries(t *testing.T) {
	with := func(e *engine.Error, h engine.Happened) error {
		c := *e
		c.Happened = h
		return &c
	}
	for _, c := range []struct {
		err         error
		here, there bool // retried after an attempt on this node, and on another
	}{
		{engine.ErrNotLeader, true, true},
		{fmt.Errorf("wrapped: %w", engine.ErrNotLeader), true, true},
		{engine.ErrStopped, true, true},
		{engine.ErrNoSuchGroup, true, true},
		{peer.Unreachable("n2", "refused"), false, true},

		// It may have happened, or it has.
		{engine.ErrMaybe, false, false},
		{with(engine.ErrNotLeader, engine.Maybe), false, false},
		{with(engine.ErrStopped, engine.Maybe), false, false},
		{with(engine.ErrNotLeader, engine.Yes), false, false},
		{peer.CallError("n2", errors.New("cut"), true, true), false, false},
		{errors.New("of no known kind"), false, false},

		// It did not happen, but another node would not help.
		{engine.ErrBusy, false, false},
		{engine.ErrDeadline, false, false},
		{engine.ErrNoQuorum, false, false},
		{engine.ErrHalted, false, false},
		{engine.ErrTooLarge, false, false},
	} {
		for forwarded, want := range map[bool]bool{false: c.here, true: c.there} {
			f := failure{err: c.err, forwarded: forwarded}
			if f.mayRetry() != want {
				t.Errorf("%+v: retried is not %t", f, want)
			}
			for retries, again := range []bool{want, false} {
				if f := (failure{err: c.err, forwarded: forwarded, inOrder: true, retries: retries}); f.mayRetry() != again {
					t.Errorf("%+v: retried is not %t", f, again)
				}
			}
			if f.noForward = true; f.mayRetry() {
				t.Errorf("%+v is retried", f)
			}
		}
	}
}

func TestPausesOfRetries(t *testing.T) {
	const tick = 800 * time.Millisecond
	for f, want := range map[failure]time.Duration{
		{}:                              0,
		{forwarded: true}:               tick / 8,
		{retries: 1}:                    tick / 4,
		{forwarded: true, retries: 2}:   tick / 2,
		{forwarded: true, retries: 3}:   tick,
		{forwarded: true, retries: 100}: tick,
	} {
		if got := f.pause(tick); got != want {
			t.Errorf("%+v: %v, not %v", f, got, want)
		}
	}
}

func TestRuleForAskingAnotherReplica(t *testing.T) {
	const never = PastState + 1
	stoppedMidway := *engine.ErrStopped
	stoppedMidway.Happened = engine.Maybe
	for _, c := range []struct {
		err  error
		from need // the least need for which another replica is asked
	}{
		{engine.ErrNotLeader, AnyState}, {engine.ErrStopped, AnyState}, {engine.ErrNoSuchGroup, AnyState}, {peer.Unreachable("n2", "refused"), AnyState},
		{engine.ErrNoQuorum, LiveState}, {fmt.Errorf("wrapped: %w", engine.ErrMachineDown), LiveState},
		{engine.ErrCompacted, PastState}, {engine.ErrUnsupported, PastState},
		{nil, never}, {engine.ErrDeadline, never}, {engine.ErrBusy, never}, {engine.ErrOtherHistory, never}, {engine.ErrHalted, never},
		{engine.ErrMaybe, never}, {&stoppedMidway, never}, {errors.New("of no known kind"), never},
	} {
		for n := range never {
			if got := MayTryAnother(c.err, n); got != (n >= c.from) {
				t.Errorf("%v, need %d: %t", c.err, n, got)
			}
		}
	}
}

func TestAttemptThatIsCutShortIsNotTheReason(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for what, c := range map[string]struct {
		ctx               context.Context
		before, now, want error
	}{
		"in time":           {t.Context(), engine.ErrChangeInProgress, engine.ErrNoQuorum, engine.ErrNoQuorum},
		"cut short":         {ended, engine.ErrChangeInProgress, engine.ErrNoQuorum, engine.ErrChangeInProgress},
		"the first attempt": {ended, nil, engine.ErrNoQuorum, engine.ErrNoQuorum},
		"perhaps happened":  {ended, engine.ErrChangeInProgress, engine.ErrMaybe, engine.ErrMaybe},
	} {
		if got := RetryReason(c.ctx, c.before, c.now); !errors.Is(got, c.want) {
			t.Errorf("%s: %v", what, got)
		}
	}
}

// A peer has no replica of a group that the catalogue has.
func TestPeerWithoutAReplicaDoesNotEndTheGroup(t *testing.T) {
	r := New(Config{Views: view.NewLatest()})
	known, unknown := service.GroupInfo{ID: engine.UUID{1}}, service.GroupInfo{ID: engine.UUID{2}}
	r.cfg.Views.Offer(0, &catalogue.State{Number: 1, Groups: []catalogue.Group{{GroupInfo: known}}})
	for info, want := range map[*service.GroupInfo]error{&known: engine.ErrStopped, &unknown: engine.ErrNoSuchGroup} {
		if err := r.FinalError(Target{Info: info}, engine.ErrNoSuchGroup); !errors.Is(err, want) {
			t.Errorf("got %v, expected %v", err, want)
		}
	}
}

func TestLeaderThatIsBehindEndsNoHistory(t *testing.T) {
	old, newest := engine.UUID{1}, engine.UUID{2}
	for reached, want := range map[engine.UUID]error{newest: nil, old: engine.ErrOtherHistory} {
		s := service.ReplicaStatus{Role: "leader", History: old, Last: 3}
		_, err := stateIn(t.Context(), "g", newest, 0, func() (service.ReplicaStatus, error) {
			if s.Applied++; s.Applied == 3 {
				s.History = reached
			}
			return s, nil
		})
		if !errors.Is(err, want) {
			t.Errorf("got %v, expected %v", err, want)
		}
	}
}
