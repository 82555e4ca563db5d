//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// A follower misses so many values, each under a key of its own. Together they are less than what
// causes a snapshot.
const (
	missedValues = 10_000
	missedSize   = 4096
	// raft packs commands that arrive together, so it takes bytes, not commands, to push older entries out of its log.
	fillerValues, fillerSize = 512, 32 << 10
	// transferBegun is more than a follower gets before the transfer: handshakes, gossip, heartbeats.
	transferBegun = 128 << 10
)

// A recovery is how a follower has caught up.
type recovery struct {
	share float64       // of the link, that the values have used since the transfer began
	took  time.Duration // since the start of the process
}

// catchUp lets a follower of each engine catch up, at the same time: their links are the limit.
func (b *bench) catchUp(ctx context.Context, rtt time.Duration, t *table) error {
	all, err := b.start(ctx, b.diarchyKinds(), evenly(rtt))
	defer b.stop(all)
	if err != nil {
		return err
	}
	for _, source := range []string{"log", "snapshot"} {
		got, goals := make([]recovery, len(all)), make([]uint64, len(all))
		err := together(all, func(i int, c *cluster) (err error) {
			goals[i], err = c.leaveBehind(ctx, source == "snapshot")
			return err
		})
		if err == nil {
			err = together(all, func(i int, c *cluster) (err error) {
				got[i], err = c.bringBack(ctx, goals[i], b.link*1e6/8)
				return err
			})
		}
		if err != nil {
			return fmt.Errorf("from the %s: %w", source, err)
		}
		t.add("Round trip", setting(rtt))
		t.add("Link", fmt.Sprintf("%g Mbit/s", b.link))
		t.add("From", source)
		for i, c := range all {
			t.judge(c.name+": ≥ 0.8", fmt.Sprintf("%.2f, %.1f s", got[i].share, got[i].took.Seconds()), got[i].share >= 0.8)
		}
		t.endRow()
	}
	return nil
}

// leaveBehind kills a follower and writes without it. It returns the position that the follower
// must reach. With trim, the leader's log then lacks what the follower needs.
func (c *cluster) leaveBehind(ctx context.Context, trim bool) (uint64, error) {
	if err := c.settle(ctx); err != nil {
		return 0, err
	}
	before, err := c.status(ctx, c.leader)
	if err != nil {
		return 0, err
	}
	c.kill(c.follower())
	err = c.store.Fill(ctx, missedValues, func() []byte {
		value := make([]byte, missedSize)
		rand.Read(value) // so that nothing can compress it
		return value
	})
	if err == nil && trim {
		err = c.trimBeyond(ctx, before.applied)
	}
	if err != nil {
		return 0, err
	}
	after, err := c.status(ctx, c.leader)
	if err == nil && !trim && after.first > before.applied+1 {
		err = errors.New("the leader has trimmed its log")
	}
	return after.applied, err
}

// trimBeyond takes snapshots until the leader's log begins after a position. The engines keep some
// of the log before a snapshot, so it overwrites one key in between, which hardly adds to the state.
func (c *cluster) trimBeyond(ctx context.Context, position uint64) error {
	leader := c.system.(*diarchySystem).rpc(c.leader)
	filler := store.Store{Put: func(ctx context.Context, _ string, value []byte) error { return c.store.Put(ctx, "filler", value) }}
	return await(ctx, 0, func(ctx context.Context) error {
		if err := filler.Fill(ctx, fillerValues, func() []byte { return make([]byte, fillerSize) }); err != nil {
			return err
		}
		if _, err := leader.TakeSnapshot(ctx, &pb.TakeSnapshotRequest{Group: group}); err != nil {
			return err
		}
		s, err := c.status(ctx, c.leader)
		if err == nil && s.first <= position+1 {
			err = errors.New("the leader does not trim its log")
		}
		return err
	})
}

// bringBack starts the follower behind links of so many bytes a second, and waits until it has
// applied a position.
func (c *cluster) bringBack(ctx context.Context, position uint64, rate float64) (recovery, error) {
	node := c.follower()
	limit := func(rate float64) {
		c.hub.eachLink(func(_, to int, l *link) {
			if to == node {
				l.rate, l.carried = rate, 0
			}
		})
	}
	limit(rate)
	defer limit(0)
	started := time.Now()
	if err := c.startNode(node); err != nil {
		return recovery{}, err
	}
	begun := started
	err := await(ctx, 2*time.Millisecond, func(context.Context) error {
		var carried int64
		c.hub.eachLink(func(_, to int, l *link) {
			if to == node {
				carried += l.carried
			}
		})
		if begun = time.Now(); carried < transferBegun {
			return errors.New("nothing is sent to the follower")
		}
		return nil
	})
	if err != nil {
		return recovery{}, err
	}
	err = await(ctx, 20*time.Millisecond, func(ctx context.Context) error {
		s, err := c.status(ctx, node)
		if err == nil && s.applied < position {
			err = fmt.Errorf("the follower has applied only %d of %d", s.applied, position)
		}
		return err
	})
	return recovery{(missedValues*missedSize - transferBegun) / time.Since(begun).Seconds() / rate, time.Since(started)}, err
}
