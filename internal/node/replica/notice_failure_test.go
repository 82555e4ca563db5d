package replica

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// failsNotices is a machine whose handler for notices always fails.
type failsNotices struct {
	fsm.Base
	failure string
}

func (m *failsNotices) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "fails", Capabilities: fsm.Capabilities{Callers: true}, NoticeFailure: func() string { return m.failure }}, nil
}

func (m *failsNotices) Apply(_ context.Context, b fsm.Batch, _ []fsm.Result) error {
	m.failure = ""
	if len(b.Notices) > 0 {
		m.failure = "no \xff"
	}
	return nil
}

func TestStatusHasAFailedNoticeForAnHour(t *testing.T) {
	talking(t, func(r *rig, _ *talker) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return &failsNotices{}, nil }
	}, func(t *testing.T, r *talkRig) {
		expect := func(when, want string) {
			t.Helper()
			synctest.Wait()
			if got := r.g.Status().Machine.NoticeFailure; got != want {
				t.Errorf("%s: %q, want %q", when, got, want)
			}
		}
		r.session(1)
		r.say(1, "anything")
		expect("before a notice", "")
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
		r.say(0, "anything")
		expect("after the next command", service.ValidText("no \xff"))
		time.Sleep(noticeFailureShownFor + time.Second)
		expect("an hour later", "")
		r.restart()
		expect("after a replay", "")
	})
}
