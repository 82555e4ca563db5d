package replica

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/singleflight"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/replica/internal/digests"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
)

// formerBuild keeps a new build from computing again what a former one has left in a durable file. The replica takes a snapshot
// of that file at once, from which a recovery starts. But an engine sends a new member its log, as long as it has all of it.
// So a leader cuts the log before it adds one. It is safe for concurrent use.
type formerBuild struct {
	published atomic.Pointer[digests.Origin] // by the applier; never modified
	cuts      singleflight.Group
	isCutting atomic.Bool
}

func (f *formerBuild) origin() digests.Origin { return *cmp.Or(f.published.Load(), &digests.Origin{}) }

var errCutting = engine.ErrChangeInProgress.Because(
	"the leader first takes a snapshot, so that the new replica gets the former build's state")

// awaitCut returns nil when a member may be added. The work outlives ctx, because a large state takes longer than one step of a move.
func (f *formerBuild) awaitCut(ctx context.Context, g *Group) error {
	if !f.origin().Kept {
		return nil
	}
	select {
	case done := <-f.cuts.DoChan("", func() (any, error) { return nil, f.cut(g) }):
		if done.Err == nil || done.Err == errCutting {
			return done.Err
		}
		// A lost voter must be replaced all the same. The new replica is then no witness.
		g.a.log.Warn("a new replica will execute the commands of a former build, and may get another state", "err", done.Err)
		return nil
	case <-ctx.Done():
		return errCutting
	}
}

// cut returns errCutting if another try may succeed.
func (f *formerBuild) cut(g *Group) error {
	switch l := g.a.life(); {
	case l.Phase() == life.Starting || l.Phase() == life.Replaying:
		return errCutting
	case !l.IsSound() || g.a.snapshotsFail() || g.a.needsOldSnapshot():
		return errors.New("the leader cannot take a snapshot")
	}
	f.isCutting.Store(true)
	defer f.isCutting.Store(false)
	// Status.First cannot tell that this is needless: an engine may send its peers older entries than it gives its host.
	if g.consensus.status().Snapshot == 0 {
		if _, err := g.a.takeSnapshot(g.a.ctx, forOwnSnapshot); err != nil {
			return err
		}
	}
	for range entriesKeptMax {
		if g.proposer.tick(g.a.ctx) != nil {
			return errCutting
		}
	}
	if _, err := g.a.takeSnapshot(g.a.ctx, forOwnSnapshot); err != nil {
		return err
	}
	if !health.NeedsSnapshot(0, g.consensus.status().First) {
		return errors.New("the engine keeps its whole log")
	}
	g.a.ring.do(func(a *applier) {
		if a != nil {
			a.audit.Origin.Kept = false
			a.applyAudit()
		}
	})
	return nil
}
