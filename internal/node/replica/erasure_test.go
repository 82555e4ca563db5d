package replica

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// withResults has the result of command 1, the answer to the call 2, and the open call 4. The function repeats a command.
func withResults(t *testing.T, atLevel int, test func(*testing.T, *talkRig, func(number uint64) (service.Receipt, error))) {
	talking(t, func(r *rig, _ *talker) { r.cfg.CreatedLevel = atLevel }, func(t *testing.T, r *talkRig) {
		for i, command := range []string{"who", "wait", "answer 2 secret", "wait"} {
			r.session(byte(i + 1))
			r.say(byte(i+1), command)
		}
		test(t, r, func(number uint64) (service.Receipt, error) {
			return r.g.Propose(t.Context(), service.Command{Data: []byte("who"), Session: service.Session{ID: service.SessionID{byte(number)}, Seq: number}})
		})
	})
}

func TestResultsExpireInAQuietGroup(t *testing.T) {
	withResults(t, level.ResultLifetime, func(t *testing.T, r *talkRig, repeat func(uint64) (service.Receipt, error)) {
		time.Sleep(sessions.ResultLifetime - time.Minute)
		if got, err := repeat(1); err != nil || len(got.Value) == 0 || string(r.await(2, 2).Value) != "secret" {
			t.Fatalf("within the lifetime: %+v, %v", got, err)
		}
		r.takeSnapshot() // it must not make them younger
		r.restart()
		time.Sleep(3 * time.Minute)
		for range 2 {
			if _, err := repeat(1); !errors.Is(err, engine.ErrResultGone) {
				t.Errorf("the result: %v", err)
			}
			if end := r.await(2, 2); end.How != service.Unknown {
				t.Errorf("the ended call: %+v", end)
			}
			if got, err := repeat(4); err != nil || got.Err != fsm.Later || r.g.Status().Number != 4 {
				t.Errorf("the open call: %+v, %v, at command %d", got, err, r.g.Status().Number)
			}
			r.restart()
		}
		last := r.g.Status().Last
		time.Sleep(3 * sessions.ResultLifetime)
		if now := r.g.Status().Last; now != last {
			t.Errorf("without results, the log has grown from %d to %d", last, now)
		}
	})
}

func TestResultsOutlastAnOutage(t *testing.T) {
	withResults(t, level.ResultLifetime, func(t *testing.T, r *talkRig, repeat func(uint64) (service.Receipt, error)) {
		r.close()
		time.Sleep(time.Hour)
		r.open()
		time.Sleep(expiryEvery / 2)
		if _, err := repeat(1); err != nil {
			t.Error(err)
		}
	})
}

func TestResultsStayBelowTheirLevel(t *testing.T) {
	withResults(t, level.ResultLifetime-1, func(t *testing.T, _ *talkRig, repeat func(uint64) (service.Receipt, error)) {
		time.Sleep(2 * sessions.ResultLifetime)
		if _, err := repeat(1); err != nil {
			t.Error(err)
		}
	})
}

func TestPurgeDropsOnlyTheResultsFromBeforeItsMark(t *testing.T) {
	withResults(t, level.Purges, func(t *testing.T, r *talkRig, repeat func(uint64) (service.Receipt, error)) {
		mark, err := r.g.Purge().Mark(t.Context())
		r.must(err)
		time.Sleep(time.Second)
		r.session(5)
		r.say(5, "who")
		mark.Entry, err = r.g.Purge().Begin(t.Context(), mark)
		r.must(err)
		_, old := repeat(1)
		if _, young := repeat(5); !errors.Is(old, engine.ErrResultGone) || young != nil || r.await(2, 2).How != service.Unknown {
			t.Errorf("the old result: %v; the young one: %v; the call: %+v", old, young, r.await(2, 2))
		}
		if _, err := r.g.Purge().Finish(t.Context(), mark, nil); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("without a new era: %v", err)
		}
	})
}

func TestPurgeWaitsForTheContinuousBackup(t *testing.T) {
	withResults(t, level.Purges, func(t *testing.T, r *talkRig, _ func(uint64) (service.Receipt, error)) {
		defer r.g.Feed(SpoolLimits{SegmentBytes: 1 << 20, Bytes: 1 << 20}).Close()
		mark, err := r.g.Purge().Mark(t.Context())
		r.must(err)
		_, err = r.g.Purge().Begin(t.Context(), mark)
		r.expectRefusal(err, engine.ErrConflict, "the continuous backup lacks commands")
	})
}

func TestPurgeNeedsItsLevel(t *testing.T) {
	withResults(t, level.Purges-1, func(t *testing.T, r *talkRig, _ func(uint64) (service.Receipt, error)) {
		_, err := r.g.Purge().Begin(t.Context(), PurgeMark{})
		r.expectRefusal(err, engine.ErrUnsupported, "feature level")
	})
}

func TestPurgeDropsTheTextOfAFailedNotice(t *testing.T) {
	talking(t, func(r *rig, _ *talker) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return &failsNotices{}, nil }
	}, func(t *testing.T, r *talkRig) {
		r.session(1)
		r.say(1, "anything")
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
		mark, err := r.g.Purge().Mark(t.Context())
		r.must(err)
		r.must(r.g.Purge().remove(t.Context(), mark, nil))
		if m := r.g.Status().Machine; m.NoticeFailure != errCausePurged.Error() || m.Lost != "" {
			t.Errorf("the notice: %q; the last loss: %q", m.NoticeFailure, m.Lost)
		}
	})
}
