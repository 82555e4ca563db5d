package framework

import (
	"context"
	"log/slog"

	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// closeSharedLog waits for a disk that hangs no longer than a replica does.
func closeSharedLog(ctx context.Context, l *sharedlog.Log, log *slog.Logger) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := l.Close(); err != nil {
			log.Warn("the shared log is not removed; the next start will do that", "err", err)
		}
	}()
	replica.AwaitEnd(ctx, done)
}
