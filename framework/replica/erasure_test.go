package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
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
