package faults

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// CatchesUp is the name of the check of this file.
const CatchesUp = "a replica catches up over a link that is faster than the writes"

const (
	writeEvery = 50 * time.Millisecond
	itemBytes  = 32 << 10
)

// A straggler is a replica at the end of a slow link, in a group that has a steady writer.
type straggler struct {
	w         *world.World
	c         *world.Computer
	group     string
	bandwidth int
	committed engine.Position // at the previous look
	written   atomic.Int64    // bytes that the steady writer has sent
}

// lastingSlowLink lets a follower fall behind, and gives it a link of which the steady writer needs at
// most a quarter. The link stays until the follower has caught up, even if all other faults have
// ended: a slow link that ends by itself cannot show a replica that would stay behind for ever.
func lastingSlowLink(ctx context.Context, w *world.World, r *rand.Rand) {
	groups := slices.DeleteFunc(slices.Clone(w.Plan.Setup.Groups), func(g plan.Group) bool { return g.Replicas < 3 })
	if len(groups) == 0 {
		return
	}
	s := &straggler{w: w, group: plan.OneOf(r, groups...).Name, bandwidth: plan.Spread(r, 50, 150) * 1000}
	s.c = preferring(w, r, func(c *world.Computer) bool {
		status, runs := c.Replica(s.group)
		return runs && status.Leader != status.Node
	})
	if _, runs := s.c.Replica(s.group); !runs {
		return
	}
	writing, stop := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	items, each := plan.Between(r, 4, 24), s.bandwidth*plan.Between(r, 5, 25)/100/int(time.Second/writeEvery)
	writer.Go(func() { s.write(writing, items, each) })

	w.Say("fault", "%s is killed, while %s gets %d kB more state, and then %d bytes every %v", s.c.Name, s.group, items*itemBytes/1000, each, writeEvery)
	release := s.c.Hold()
	s.c.Kill() // after a mere cut, it would get what has waited in the connections
	world.Sleep(ctx, plan.Between(r, 2*time.Second, 5*time.Second))
	f, _ := apart(w, []*world.Computer{s.c})
	defer w.Net.Inject(memnet.Fault{From: f.To, To: f.From, OneWay: true, Quality: memnet.Quality{Bandwidth: s.bandwidth}})()
	release()
	w.Say("fault", "%s may start again; each link to it has %d kB a second, until it has caught up", s.c.Name, s.bandwidth/1000)
	s.await(ctx)
	w.Say("fault", "the links to %s are fast again", s.c.Name)
}

// write makes the state larger, and then overwrites one key.
func (s *straggler) write(ctx context.Context, items, each int) {
	cl := s.w.NewClient("writer", client.Config{}, slices.DeleteFunc(slices.Clone(s.w.Computers), func(c *world.Computer) bool { return c == s.c })...)
	defer cl.Close()
	for i := 0; world.Sleep(ctx, writeEvery); i++ {
		size := each
		if i < items {
			size = itemBytes
		}
		s.written.Add(int64(size))
		limited, cancel := context.WithTimeout(ctx, time.Second)
		_, _ = cl.Group(s.group).KV().Put(limited, fmt.Sprint("slow/", min(i, items)), make([]byte, size), 0)
		cancel()
	}
}

// await returns when the replica has caught up, or waits for something other than the link.
//
// It judges only once ctx has ended, because then the other faults and the clients have ended too. The
// replica fails if the link stays busy, and has carried many times what the replica can lack.
func (s *straggler) await(ctx context.Context) {
	for world.Sleep(ctx, time.Second) {
		if s.hasCaughtUp() {
			return
		}
	}
	const round = 10
	began := s.w.Net.Carried(s.c.Host)
	for {
		before := s.w.Net.Carried(s.c.Host)
		for range round {
			if time.Sleep(time.Second); s.hasCaughtUp() {
				return
			}
		}
		status, runs := s.c.Replica(s.group)
		switch now := s.w.Net.Carried(s.c.Host); {
		case now-before < round*s.bandwidth/2 || s.committed == 0 || !runs || s.isStock():
			return // the operator's check that the cluster comes back follows
		case now-began > 4*s.stored()+30*s.bandwidth: // the state may have grown only after the faults
			s.w.Fail(CatchesUp, "%s of %s has applied %d of %d, though it was sent %d kB since the other faults have ended; the snapshots of a node have at most %d kB",
				s.c.Name, s.group, status.Applied, s.committed, (now-began)/1000, s.stored()/1000)
			return
		}
	}
}

// isStock reports whether the group runs raft as the library has it, which keeps no log for a slow replica.
func (s *straggler) isStock() bool {
	_, node := s.c.Running()
	if node == nil {
		return false
	}
	groups, _ := node.Groups(context.Background())
	return slices.ContainsFunc(groups, func(g service.GroupInfo) bool { return g.Name == s.group && g.Options["stock"] == "true" })
}

// hasCaughtUp reports whether the replica has applied what was committed at the previous look.
func (s *straggler) hasCaughtUp() bool {
	due := s.committed
	s.committed = 0
	for _, c := range s.w.Computers {
		if status, runs := c.Replica(s.group); runs && status.Leader == status.Node {
			s.committed = max(s.committed, status.Commit)
		}
	}
	status, runs := s.c.Replica(s.group)
	if runs && due > 0 && status.Applied >= due {
		s.w.Count(caughtUp)
		return true
	}
	return false
}

// stored returns the size of all snapshots on the node that has most. Without any, the log has all that was written.
func (s *straggler) stored() (most int) {
	for _, c := range s.w.Computers {
		if p, _ := c.Running(); p != nil {
			most = max(most, int(p.Metrics()["diarchy_snapshot_size_bytes"]))
		}
	}
	return cmp.Or(most, int(s.written.Load()))
}

const caughtUp = "a replica catches up over a slow link"
