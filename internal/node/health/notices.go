package health

import "github.com/diarchy/diarchy/framework/service"

// checkNotices goes by any replica, because one that was restarted may not have executed the notice again.
func (e *examination) checkNotices() {
	for i := range e.Replicas {
		if failure := e.Replicas[i].Machine.NoticeFailure; failure != "" {
			e.add(service.Warning, "notice-failed", "", "the handler for notices has failed within the last hour, and is not retried: %s", failure)
			return
		}
	}
}
