package compare

import (
	"context"
	"fmt"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// missedWrites is the number of writes that an absent replica misses. After a snapshot the
// leader's log keeps fewer entries than that, so the replica can then catch up only by a
// snapshot.
const missedWrites = 20_000

// recoverable is a Cluster whose replicas can be away for a while.
type recoverable interface {
	// recovery returns how long a follower takes to catch up after a restart. The function
	// "write" is called while the follower is stopped. If way is "new", the follower keeps
	// running. It is removed from the group after "write", and then joins the group again. The
	// time begins when it starts to join.
	recovery(ctx context.Context, way string, write func(context.Context) error) (took time.Duration, err error)
}

// recoveries measures how long a replica of the given cluster needs to catch up with the leader,
// once for each way to catch up.
func (r *run) recoveries(ctx context.Context, s *stage) error {
	c, ok := s.cluster.(recoverable)
	if !ok {
		return nil
	}
	for _, way := range ways {
		r.doing("%s: a replica catches up %s", s.engine, way.words)
		entries := uint64(0)
		took, err := c.recovery(ctx, way.name, func(ctx context.Context) error {
			entries += missedWrites
			return s.write(ctx, missedWrites)
		})
		if ctx.Err() != nil {
			return nil
		}
		x := Recovery{Engine: s.engine, Way: way.name, Entries: entries, Bytes: entries * uint64(r.Work.SizeBytes), TookS: took.Seconds()}
		if err != nil {
			x.Problem = err.Error()
			r.found("%s: the measurement of a replica that catches up %s failed: %v", s.engine, way.words, err)
		} else {
			r.found("%s: a replica has caught up %s after %.2f s", s.engine, way.words, x.TookS)
		}
		r.result.Recoveries = append(r.result.Recoveries, x)
	}
	return nil
}

func (c *agentCluster) recovery(ctx context.Context, way string, write func(context.Context) error) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*wholeWithin)
	defer cancel()
	v, err := c.targets(ctx)
	if err != nil {
		return 0, err
	}
	v.onFault = func() {}
	if way == "new" {
		if err := write(ctx); err != nil {
			return 0, err
		}
		if err := v.change(ctx, pb.ChangeOp_CHANGE_OP_REMOVE); err != nil {
			return 0, err
		}
		began := time.Now()
		if err := v.join(ctx); err != nil {
			return 0, err
		}
		return time.Since(began), c.Whole(ctx)
	}
	back := v.kill(v.follower)
	err = write(ctx)
	for i := 0; i < 2 && err == nil && way == "snapshot"; i++ { // twice, because the log keeps all entries after the second newest snapshot
		if _, err = v.leader.RPC().TakeSnapshot(ctx, &pb.TakeSnapshotRequest{Group: groupName}); err == nil {
			err = write(ctx)
		}
	}
	began := time.Now()
	if backErr := back(ctx); err == nil {
		err = backErr
	}
	if err == nil {
		err = c.Whole(ctx)
	}
	took := time.Since(began)
	if err != nil {
		return took, err
	}
	return took, v.checkWay(ctx, way)
}

// checkWay returns an error if the follower caught up in another way than intended.
func (v *targets) checkWay(ctx context.Context, way string) error {
	s, err := v.follower.RPC().GroupStatus(ctx, &pb.GroupStatusRequest{Group: groupName, Local: true})
	if err != nil {
		return err
	}
	for _, r := range s.GetReplicas() {
		if r.GetName() == v.follower.Name && (r.GetSnapshot() > 0) != (way == "snapshot") {
			return fmt.Errorf("it did not catch up by its %s: its newest snapshot is at %d", way, r.GetSnapshot())
		}
	}
	return nil
}
