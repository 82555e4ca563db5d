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

// A need is what a long call cannot end without.
type need struct {
	isMet   func(*pb.GroupStatusResponse) bool
	lacking string // completes "gave up, because … for 30s"
}

// whileMet runs a call that takes as long as a group's state needs. The client retries such a call for ever, so it is ended when
// its need has not been met for the timeout. A timeout that the user has given limits the whole call.
func (t *target) whileMet(ctx context.Context, group string, n need, hasTimeout bool, call func(context.Context) error) error {
	if hasTimeout {
		limited, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		return call(limited)
	}
	errLacking := fmt.Errorf("gave up, because %s for %s: see 'diarchy group status %s'", n.lacking, t.timeout, group)
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for met := time.Now(); notify.Sleep(ctx, replicaLookEvery); {
			if s, err := t.statusOf(ctx, group); err == nil && n.isMet(s) {
				met = time.Now()
			} else if time.Since(met) >= t.timeout {
				cancel(errLacking)
			}
		}
	})
	err := call(ctx)
	if err != nil && context.Cause(ctx) == errLacking {
		return errLacking
	}
	return err
}

// whileAnswering is whileMet for a call that needs one replica. It does not begin while that is away: a rebuild would quarantine
// it, and then fail.
func (t *target) whileAnswering(ctx context.Context, group, node string, hasTimeout bool, call func(context.Context) error) error {
	// The call itself refuses a node without a replica, and reports why there is no status.
	answers := func(s *pb.GroupStatusResponse) bool {
		return !slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool {
			return (r.GetName() == node || r.GetNode() == node) && !r.GetReachable()
		})
	}
	for began := time.Now(); ; {
		if s, _ := t.statusOf(ctx, group); answers(s) {
			return t.whileMet(ctx, group, need{answers, "node " + node + " has not answered"}, hasTimeout, call)
		}
		if !notify.Sleep(ctx, replicaLookEvery) || time.Since(began) >= t.timeout {
			return cmp.Or(ctx.Err(), fmt.Errorf("node %s does not answer, so nothing was begun: see 'diarchy group status %s'", node, group))
		}
	}
}

func (t *target) statusOf(ctx context.Context, group string) (*pb.GroupStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	return t.Group(group).Status(ctx)
}
