package replica

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

func TestSessionsShareEntriesAndTicks(t *testing.T) {
	const sessions = 20
	for _, c := range []struct {
		level        int
		asks, shares bool
	}{{level.SessionBatches - 1, true, false}, {level.SessionBatches, false, false}, {level.SessionBatches, true, true}} {
		talking(t, func(r *rig, m *talker) { r.cfg.CreatedLevel, m.can.BatchedNotices = c.level, c.asks }, func(t *testing.T, r *talkRig) {
			together := func(f func(id service.SessionID) error) (errs [sessions]error) {
				r.g.a.queue.Do(func(*applier) { time.Sleep(time.Millisecond) })
				var all sync.WaitGroup
				for i := range errs {
					all.Go(func() { errs[i] = f(service.SessionID{byte(i + 1)}) })
				}
				all.Wait()
				return errs
			}
			opened := together(func(id service.SessionID) error { // they do not fit into one entry
				return r.g.OpenSession(t.Context(), id, service.SessionOptions{Owner: service.Owner(1 + id[0]%2), Name: strings.Repeat("x", callerNameBytesMax)})
			})
			r.must(errors.Join(opened[:]...))
			for i := range byte(sessions) {
				r.say(i+1, "who")
			}
			for i, err := range together(func(id service.SessionID) error { return r.g.CloseSessionAs(t.Context(), id, 1) }) {
				if want := []error{engine.ErrDenied, nil}[i%2]; !errors.Is(err, want) {
					t.Errorf("session %d: %v, want %v", i+1, err, want)
				}
			}
			if ticks := len(slices.Compact(r.m.times)); len(r.m.notices) != sessions/2 || c.shares && ticks > 2 || !c.shares && ticks != sessions/2 {
				t.Errorf("%+v: %d notices in %d ticks", c, len(r.m.notices), ticks)
			}
		})
	}
}

func TestSessionsThatExpireTogetherGetDifferentIDs(t *testing.T) {
	const sessions = 20
	talking(t, func(r *rig, _ *talker) { r.cfg.CreatedLevel = level.NewTickTimes }, func(t *testing.T, r *talkRig) {
		for i := range byte(sessions) {
			r.must(r.g.OpenSession(t.Context(), service.SessionID{i + 1}, service.SessionOptions{Timeout: time.Second}))
			r.say(i+1, "who")
		}
		time.Sleep(time.Minute)
		r.m.mu.Lock()
		defer r.m.mu.Unlock()
		ids := map[string]bool{}
		for _, at := range r.m.times {
			//lint:ignore SA1019 existing state machines use it
			ids[fsm.Entry{Time: at}.ID()] = true
		}
		if len(ids) != sessions {
			t.Errorf("%d IDs for the notices at %v", len(ids), r.m.times)
		}
	})
}
