package clients

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	checkCaughtUp = "a stale read comes from a replica that has caught up"
	countCaughtUp = "a new or restarted replica begins to serve stale reads"

	probeEvery = 25 * time.Millisecond
	// deposedFor bounds how long a replaced leader goes on leading. A replica may catch up with such a one.
	deposedFor = 5 * time.Second
)

// numbers has a command's number for each incarnation of a group.
type numbers map[engine.GroupIdentity]uint64

// probeStale sends stale reads to each replica of a group. Users seldom meet the short time after a replica's start.
func probeStale(ctx context.Context, w *world.World, r *rand.Rand) {
	group := plan.OneOf(r, w.Plan.Setup.Groups...).Name
	var probes sync.WaitGroup
	for _, c := range w.Computers {
		p := &staleProbe{w: w, on: c, group: group, floor: numbers{}}
		probes.Go(func() {
			for world.Sleep(ctx, probeEvery) {
				p.read(ctx)
			}
		})
	}
	probes.Wait()
}

// A staleProbe watches one computer. Its answers must include all that it has shown before, and all that was acknowledged
// well before its replica started.
type staleProbe struct {
	w       *world.World
	on      *world.Computer
	group   string
	floor   numbers
	acked   []numbers // one for each read, reaching back by deposedFor
	wasDown bool
}

func (p *staleProbe) read(ctx context.Context) {
	earlier := p.noteAcknowledged()
	process, node := p.on.Running()
	if _, runs := p.on.Replica(p.group); !runs || node == nil {
		p.wasDown = true
		for group, number := range earlier {
			p.floor[group] = max(p.floor[group], number)
		}
		return
	}
	ctx, cancel := context.WithTimeout(ctx, probeEvery)
	defer cancel()
	a, err := node.Query(ctx, p.group, service.ReadQuery{Consistency: service.Stale, NoForward: true, PositionOnly: true})
	if err != nil || !process.Alive() {
		return
	}
	group := p.w.Ledger.Identity(a.Token.History)
	if a.Token.Number < p.floor[group] && group.Name != "" {
		p.w.Fail(checkCaughtUp, "%s on %s answers from command %d, but must include %d", p.group, p.on.Name, a.Token.Number, p.floor[group])
	}
	if p.wasDown {
		p.w.Count(countCaughtUp)
	}
	p.floor[group], p.wasDown = a.Token.Number, false
}

// noteAcknowledged returns what was acknowledged at least deposedFor ago, or nil.
func (p *staleProbe) noteAcknowledged() (earlier numbers) {
	now, l := numbers{}, p.w.Ledger
	for _, history := range l.Histories(p.group) {
		group := l.Identity(history)
		now[group] = max(now[group], l.Acknowledged(history))
	}
	p.acked = append(p.acked, now)
	if len(p.acked) > int(deposedFor/probeEvery) {
		earlier, p.acked = p.acked[0], p.acked[1:]
	}
	return earlier
}
