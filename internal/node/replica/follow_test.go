package replica

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// subscribed starts a tail and a wait after the replica's present state, in a synctest bubble. The
// returned function gives their errors, or errGoesOn for one that still waits.
func subscribed(t *testing.T, r *rig) (outcome func() (tail, wait error)) {
	s := r.g.Status()
	tail, wait := errGoesOn, errGoesOn
	ended := make(chan func(), 2)
	go func() {
		err := r.g.TailFrom(t.Context(), service.Token{Number: s.Number + 1}, func(service.TailEntry) error { return nil })
		ended <- func() { tail = err }
	}()
	go func() {
		_, err := r.g.WaitAfter(t.Context(), service.Token{Number: s.Number})
		ended <- func() { wait = err }
	}()
	synctest.Wait()
	return func() (error, error) {
		for synctest.Wait(); len(ended) > 0; {
			(<-ended)()
		}
		return tail, wait
	}
}

var errGoesOn = errors.New("it goes on")

// restoredPayload returns a snapshot of a group that has restored a backup after some commands, and
// the state that the snapshot has.
func restoredPayload(t *testing.T, commands int) ([]byte, service.Token) {
	o := newRig(t, nil)
	for range commands {
		o.mustAdd(1, service.Session{})
	}
	if err := o.restore(t.Context(), o.stagedFrom(archiveOf(t, 1))); err != nil {
		t.Fatal(err)
	}
	rep, err := o.g.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return o.engine.Snap, service.Token{History: rep.History, Number: rep.Number}
}

func TestSubscribersAreToldWithoutAnotherCommand(t *testing.T) {
	later := payloadOf(t, 50)
	restored, _ := restoredPayload(t, 3)
	leaderless := func(r *rig, d time.Duration) {
		r.g.leaders.observe(&engine.Status{}, 0, time.Now())
		r.g.changes.Raise()
		time.Sleep(d)
		synctest.Wait()
		r.g.leaders.observe(&engine.Status{Leader: "self"}, 0, time.Now())
		time.Sleep(time.Minute)
	}
	for name, c := range map[string]struct {
		happen     func(*rig)
		tail, wait error
	}{
		"a snapshot replaces the next commands":    {func(r *rig) { r.engine.Install(1000, later) }, engine.ErrBusy, nil},
		"a restore that does not raise the number": {func(r *rig) { r.engine.Install(1000, restored) }, engine.ErrOtherHistory, engine.ErrOtherHistory},
		"an election":                    {func(r *rig) { leaderless(r, strandedAfter/2) }, errGoesOn, errGoesOn},
		"an election with long timeouts": {func(r *rig) { leaderless(r, 2*strandedAfter) }, errGoesOn, errGoesOn},
		"no leader":                      {func(r *rig) { leaderless(r, strandedAfter) }, engine.ErrNoQuorum, engine.ErrNoQuorum},
		"the machine is lost, and cannot start again": {(*rig).loseMachineForGood, engine.ErrMachineDown, engine.ErrMachineDown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, func(r *rig) {
					if r.cfg.Dir = ""; strings.HasSuffix(name, "long timeouts") {
						r.cfg.Election = strandedAfter
					}
				})
				for range 3 {
					r.mustAdd(1, service.Session{})
				}
				outcome := subscribed(t, r)
				c.happen(r)
				if tail, wait := outcome(); !errors.Is(tail, c.tail) || !errors.Is(wait, c.wait) {
					t.Errorf("tail: %v, expected %v; wait: %v, expected %v", tail, c.tail, wait, c.wait)
				}
			})
		})
	}
}

func (r *rig) loseMachineForGood() {
	r.shared.mu.Lock()
	r.shared.dieAt[4], r.shared.factoryErr = 1, errors.New("no such program")
	r.shared.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, _ = r.g.Propose(ctx, service.Command{Data: num(1)})
	time.Sleep(time.Minute)
}

// A subscriber may know a new history before this replica does, for as long as a snapshot takes to
// arrive. The replica must neither say that the history has ended, nor pass its commands of the old
// history off as commands of the new one.
func TestSubscriberComesBeforeTheRestore(t *testing.T) {
	restored, state := restoredPayload(t, 3)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir = "" })
		for range 3 {
			r.mustAdd(1, service.Session{})
		}
		want := func(when string, want error) {
			time.Sleep(time.Second)
			err := r.g.TailFrom(t.Context(), state, func(service.TailEntry) error { return errors.New("a command of the old history") })
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, expected %v", when, err, want)
			}
		}
		want("on the leader", engine.ErrOtherHistory)
		r.engine.Mu.Lock()
		r.engine.NotLeader = true
		r.engine.Mu.Unlock()
		want("on a follower", engine.ErrNotLeader)
		r.engine.Install(1000, restored)
		want("after the snapshot", engine.ErrCompacted)
	})
}
