package replica

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// heavyBesideFollower returns a heavy leader. The engine has one of its commands, and its neighbour is a busy
// follower. The test must run in a synctest bubble.
func heavyBesideFollower(t *testing.T) *rig {
	neighbours := NewNeighbours()
	open := func() *rig {
		return newRig(t, func(r *rig) {
			r.cfg.Dir, r.cfg.Neighbours, r.cfg.Queues.Proposals = "", neighbours, 10
			r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return &sized{}, nil }
		})
	}
	heavy, follower := open(), open()
	follower.engine.Lead(false)
	heavy.commitAll(slices.Repeat([]service.Command{{Data: make([]byte, 1<<20)}}, 4), func(int, service.Receipt) {})
	heavy.engine.Hold()
	heavy.g.ProposeAsync(context.Background(), sizedCommands(1, 0), func(int, service.Receipt, error) {})
	for range 2 {
		time.Sleep(time.Millisecond)
		follower.engine.Append(engine.Entry{Kind: engine.KindCommand, Data: codec.AppendEntry(nil, 0, 0, 0, &service.Command{Data: num(0)}, false)})
	}
	return heavy
}

func TestHeavyLeaderHoldsCommandsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := heavyBesideFollower(t)
		answered := make(chan error, 1)
		r.g.ProposeAsync(context.Background(), sizedCommands(1, 0), func(_ int, _ service.Receipt, err error) { answered <- err })
		for range 100 { // callers that give up must not fill the memory
			ctx, cancel := context.WithCancel(context.Background())
			r.g.ProposeAsync(ctx, sizedCommands(1, 0), func(int, service.Receipt, error) {})
			cancel()
			synctest.Wait()
		}
		if proposed := r.engine.HeldCount(); proposed != 1 {
			t.Errorf("the engine has %d commands", proposed)
		}
		r.engine.Release()
		if err := <-answered; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
		_, number, _, _ := r.g.a.progress.Get()
		if held := int(number) - 5; held < 1 || held > 2*r.cfg.Queues.Proposals { // five came before
			t.Errorf("%d commands have waited", held)
		}
	})
}

func TestFormerLeaderHoldsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := heavyBesideFollower(t)
		defer r.engine.Release()
		var refused []int
		r.g.ProposeAsync(context.Background(), sizedCommands(3, 0), func(i int, _ service.Receipt, err error) {
			if errors.Is(err, engine.ErrNotLeader) {
				refused = append(refused, i)
			}
		})
		synctest.Wait()
		r.engine.Lead(false)
		if synctest.Wait(); !slices.Equal(refused, []int{0, 1, 2}) {
			t.Errorf("refused: %v", refused)
		}
	})
}
