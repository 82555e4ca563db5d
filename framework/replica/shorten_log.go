package replica

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
)

// ShortenLog takes one step towards logs that begin after a position, while GroupConfig.ShortLog is true. Engines keep some
// entries, and the log since their last snapshot but one. So a leader adds ticks, and each replica may need several calls.
func (g *Group) ShortenLog(ctx context.Context, past engine.Position) error {
	if !g.a.life().IsSound() || g.a.snapshotsFail() || g.a.needsOldSnapshot() {
		return errors.New("the replica cannot take a snapshot")
	}
	if g.MustLead() == nil {
		for range entriesKeptMax {
			if err := g.proposer.tick(ctx); err != nil {
				return err
			}
		}
	}
	s := g.consensus.status()
	if s.First > past && s.Snapshot >= past || g.a.progress.Position() <= s.Snapshot {
		return nil
	}
	_, err := g.a.takeSnapshot(ctx, forSnapshot)
	return err
}
