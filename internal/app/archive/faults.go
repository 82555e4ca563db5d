package archive

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A streak is the failures of one job since its last success. The zero value has none.
type streak struct {
	count int
	since time.Time
	cause string
}

func (s *streak) add(err error) {
	if s.count++; s.count == 1 {
		s.since = time.Now()
	}
	s.cause = causeOf(err)
}

// hasLasted reports whether the job has failed again, and for at least so long.
func (s *streak) hasLasted(d time.Duration) bool { return s.count > 1 && time.Since(s.since) >= d }

func causeOf(err error) string { return service.ValidText(fmt.Sprintf("%.500s", err)) }

// failureLasts is how long a job may fail without a problem in the status, like the lag of pieces.
const failureLasts = time.Minute

// hasLost reports whether a line lacks objects that lead to a position which it has had.
func (t *tip) hasLost(had service.Archived, m mark) bool {
	wasRooted := had != service.Archived{}
	return max(had.End, m.End) > t.last().Position || wasRooted && !t.isRooted() && t.from <= had.End
}

// noteLoss keeps a loss in the status for an hour. The leader stores anew what "latest" needs within seconds, but earlier
// times may be gone, and whatever has deleted them will do so again.
func (s *shipper) noteLoss(l Line) {
	s.lostAt = time.Now()
	s.Logger.Error("objects of the continuous backup have vanished", "group", l.Name, "line", l.Tag())
}

// fault returns service.ArchiveCheck.Fault.
func (s *shipper) fault(c *course) string {
	switch marks := s.markFault.Load(); {
	case !s.lostAt.IsZero() && time.Since(s.lostAt) < s.Pace.hour():
		return "objects have vanished from the place within the last hour; 'diarchy backup list' shows which times are left"
	case c.isRooted() && s.stateFailures.hasLasted(failureLasts): // without any state, the archive lags
		return "no new state can be added, so a restore takes ever longer and may need a former build: " + s.stateFailures.cause
	case c.Name == service.SystemGroup && marks != nil:
		return progressKey + " cannot be written, so no later time at which a group was idle can be restored: " + *marks
	}
	return ""
}
