package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// replicaLookEvery is how often a command asks whether the replica that it waits for is still there.
const replicaLookEvery = time.Second

// whileAnswering runs a call that takes as long as one replica's state needs. The client retries such a call for ever, so it is
// ended when the replica has been silent for the timeout. A timeout that the user has given limits the whole call.
func (t *target) whileAnswering(ctx context.Context, group, node string, hasTimeout bool, call func(context.Context) error) error {
	if !t.awaitReplica(ctx, group, node) {
		return cmp.Or(ctx.Err(), fmt.Errorf("node %s does not answer, so nothing was begun: see 'diarchy group status %s'", node, group))
	}
	if hasTimeout {
		limited, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		return call(limited)
	}
	errSilent := fmt.Errorf("gave up, because node %s has not answered for %s: see 'diarchy group status %s'", node, t.timeout, group)
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for heard := time.Now(); notify.Sleep(ctx, replicaLookEvery); {
			if silent, err := t.isSilent(ctx, group, node); !silent && err == nil {
				heard = time.Now()
			} else if time.Since(heard) >= t.timeout {
				cancel(errSilent)
			}
		}
	})
	err := call(ctx)
	if err != nil && context.Cause(ctx) == errSilent {
		return errSilent
	}
	return err
}

// awaitReplica keeps a call from beginning while its replica is away: a rebuild would quarantine that, and then fail.
func (t *target) awaitReplica(ctx context.Context, group, node string) bool {
	for began := time.Now(); time.Since(began) < t.timeout; {
		if silent, _ := t.isSilent(ctx, group, node); !silent { // the call itself reports the error
			return true
		}
		if !notify.Sleep(ctx, replicaLookEvery) {
			break
		}
	}
	return false
}

// isSilent is false for a node without a replica, which the call itself refuses.
func (t *target) isSilent(ctx context.Context, group, node string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	s, err := t.Group(group).Status(ctx)
	return slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool {
		return (r.GetName() == node || r.GetNode() == node) && !r.GetReachable()
	}), err
}
