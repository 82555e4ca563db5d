package backup

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// Streaks passes the counts of failures from one leader to the next, in the nodes' memory: the store may be what fails.
// A framework.Node implements it.
type Streaks interface {
	BackupStreak(context.Context) service.BackupStreak
	SetBackupStreak(service.BackupStreak)
	ReportPruneFailures(inARow int)
}

// recallEvery is how often a follower copies the leader's streak. It is shorter than the pause between two attempts.
const recallEvery = retryMin / 2

func (s *Schedule) recallStreak(ctx context.Context) {
	if s.streak, s.recalled = (service.BackupStreak{}), time.Now(); s.Streaks != nil {
		s.streak = s.Streaks.BackupStreak(ctx)
	}
}

func (s *Schedule) publishStreak() {
	if s.Streaks != nil {
		s.Streaks.SetBackupStreak(s.streak)
	}
}

// reportStreak shows a streak in the status and the metrics. A follower shows none.
func (s *Schedule) reportStreak(shown service.BackupStreak) {
	s.Metrics.pruneFailing.Store(int64(shown.PruneFailures))
	if s.ReportFailures != nil {
		s.ReportFailures(shown.Failures)
	}
	if s.Streaks != nil {
		s.Streaks.ReportPruneFailures(shown.PruneFailures)
	}
}
