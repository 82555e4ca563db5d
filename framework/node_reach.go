package framework

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"golang.org/x/sync/singleflight"
)

// reach tells whether a node without replicas can pass requests on. No leader sends such a node
// anything, so it has to ask. Probes need no token, so they share one survey, with a pause between two.
type reach struct {
	surveys  singleflight.Group
	surveyed time.Time // accessed only by the function that is passed to "surveys"
}

// reachGroupsMax is how many of its replicas each node is asked about.
const reachGroupsMax = 16

func (r *reach) hasLeader(ctx context.Context, sv *survey) bool {
	select {
	case found := <-r.surveys.DoChan("", func() (any, error) {
		notify.Sleep(sv.ctx, surveyEvery-time.Since(r.surveyed))
		defer func() { r.surveyed = time.Now() }()
		return sv.findsAnyLeader(), nil
	}):
		return found.Val == true
	case <-ctx.Done():
		return false
	}
}

// findsAnyLeader asks the nodes about some of their replicas, until one of these knows a leader.
func (sv *survey) findsAnyLeader() bool {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, g := range sv.views.Get().State.AllGroups() {
		for _, id := range g.Placed {
			if g.System || len(ask[id]) < reachGroupsMax {
				ask[id] = append(ask[id], g.ID)
			}
		}
	}
	ctx, cancel := context.WithCancel(sv.ctx)
	defer cancel()
	var found atomic.Bool
	var wg sync.WaitGroup
	for id, groups := range ask {
		wg.Go(func() {
			for _, r := range sv.askOne(ctx, id, groups).Reports {
				if r.Status.Leader != "" {
					found.Store(true)
					cancel()
				}
			}
		})
	}
	wg.Wait()
	return found.Load()
}
