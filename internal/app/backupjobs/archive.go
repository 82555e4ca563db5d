package backupjobs

import (
	"context"

	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
)

// startArchive begins the continuous backup, or lets it go on with another store.
func (b *Jobs) startArchive(open func() (archive.Store, error), pace archive.Pace) {
	if b.archive.cancel != nil {
		b.writer.Move(open)
		return
	}
	b.writer = &archive.Writer{Node: b.node, Open: open, Pace: pace, Ignores: backup.IsScratch, Metrics: &b.archiveMetrics, Logger: b.log}
	b.archive.start(b.writer.Run)
}

// archiveStoreOf returns how to open the continuous backup beside a schedule's backups.
func archiveStoreOf(s *backup.Schedule) func() (archive.Store, error) {
	return func() (archive.Store, error) {
		store, err := s.Open()
		if err != nil {
			return nil, err
		}
		return backup.Objects{Store: store, Recipients: s.Save.Recipients}.Pin()
	}
}

// A job runs in the background. The zero value does not run.
type job struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

func (j *job) start(run func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	j.cancel, j.ended = cancel, ended
	go func() { defer close(ended); run(ctx) }()
}
