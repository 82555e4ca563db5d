package replica

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// noticeFailureShownFor is how long a failed notice is in the status. It is not retried, so nothing else clears it.
const noticeFailureShownFor = time.Hour

// A noticeFailure is what the machine has said of a notice whose handler has failed.
type noticeFailure struct {
	text string
	at   time.Time // of the notice, so that a replay does not report an old failure again
}

// status takes the cluster's time. f may be nil.
func (f *noticeFailure) status(now time.Time) string {
	if f == nil || now.Sub(f.at) >= noticeFailureShownFor {
		return ""
	}
	return f.text
}

// noteNoticeFailure is called after a tick with the given time.
func (a *applier) noteNoticeFailure(now int64) {
	if a.opened.NoticeFailure == nil {
		return
	}
	if text := a.opened.NoticeFailure(); text != "" {
		a.noticeFailure.Store(&noticeFailure{service.ValidText(text), time.Unix(0, now)})
	}
}
