package links

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

const (
	// A look at the commits lasts lookFor, and covers watchedMax groups. Each look picks others.
	lookFor    = time.Second
	watchedMax = 16
)

// commits watches how long this node's leaders take to commit. It compares their positions from time to time,
// which costs a command nothing, and also sees the commands whose callers have given up.
type commits struct {
	slowFor time.Duration  // the length of the looks that have seen a slow commit since the last that saw only quick ones
	slowest *replica.Group // where the latest was seen; nil if slowFor is 0
}

func (c *commits) areSlow() bool { return c.slowFor >= health.SlowCommitsFor }

// look watches some of the groups for lookFor. It reports whether they have committed, and only quickly.
func (c *commits) look(ctx context.Context, busy map[engine.UUID]*replica.Group) (quick bool) {
	before := map[*replica.Group]engine.Status{}
	for _, g := range busy {
		if len(before) < watchedMax {
			before[g] = g.EngineStatus()
		}
	}
	var slow *replica.Group
	for range lookFor / health.SlowCommit {
		if !notify.Sleep(ctx, health.SlowCommit) {
			return false
		}
		for g, was := range before {
			now := g.EngineStatus()
			before[g] = now
			switch {
			case now.Role != engine.RoleLeader || now.Term != was.Term:
			case now.Commit < was.Last:
				slow = g
			case now.Commit > was.Commit:
				quick = true
			}
		}
	}
	if slow != nil {
		c.slowFor, c.slowest = c.slowFor+lookFor, slow
		return false
	}
	if quick {
		*c = commits{}
	}
	return quick
}
