package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/fsm/kv"
)

const (
	// LimitsKind is the step that changes a group's limits, and LimitApplies its check.
	LimitsKind   = "change limits"
	LimitApplies = "a limit applies once it is set"

	limitsSet  = "limits are changed"
	limitTried = "a new limit of results is tried"
	// manyKeys is a limit that no run reaches.
	manyKeys = 100_000
)

func setLimits(group string, change *pb.Limits) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(group).SetLimits(ctx, change)
	}, "group limits %s %v", group, change)
}

// higherResultLimit rises with the time, so each change restarts the machines.
func (o *Operator) higherResultLimit() int64 { return 1<<20 + o.w.Trace.Now().Milliseconds() }

// changeLimits changes some limits, and checks that the machine of the next command knows that of results. The ledger
// checks that all replicas learn it at the same command.
func (o *Operator) changeLimits(ctx context.Context, r *rand.Rand) {
	l := o.w.Ledger
	if len(l.Groups()) == 0 {
		return
	}
	group := plan.OneOf(r, l.Groups()...)
	change := &pb.Limits{
		ResultBytes: o.higherResultLimit() * plan.OneOf[int64](r, 0, 1, 1, 1), Sessions: plan.OneOf[int64](r, 0, 0, 20_000),
		Keys: plan.OneOf[int64](r, 0, 5, manyKeys), KeySeconds: plan.OneOf[int64](r, 0, 7200),
	}
	if r.IntN(4) == 0 {
		change.KeySeconds = int64(ledger.ShortRetention / time.Second)
		l.Expect(ledger.ShortenKeys, group)
	}
	if o.run(ctx, r, setLimits(group, change)) != nil {
		return
	}
	o.w.Count(limitsSet)
	cl := o.client(r)
	defer cl.Close()
	probe := kv.Delete(fmt.Sprint("operator ", r.Uint64()))
	_, _ = cl.Group(group).ProposeWithoutSession(ctx, probe)
	if change.ResultBytes == 0 || l.Expected(group, ledger.Destroy) { // a new group of this name has its own limits
		return
	}
	for _, e := range l.Executions(probe) {
		o.w.Count(limitTried)
		if told := int64(l.ResultLimit(e)); told != 0 && told < change.ResultBytes {
			o.w.Fail(LimitApplies, "%s has executed %s with result_bytes %d, after that was set to %d", group, e, told, change.ResultBytes)
		}
	}
}

// makeRoomForKeys raises a limit that the clients' last repeats could meet.
func (m *mending) makeRoomForKeys(s *pb.GroupStatusResponse) error {
	if keys := s.GetInfo().GetSpec().GetLimits().GetKeys(); keys == 0 || keys >= manyKeys {
		return nil
	}
	return fmt.Errorf("the limit of keys of %s had to be raised, with the result: %v", nameOf(s), m.attempt(setLimits(nameOf(s), &pb.Limits{Keys: manyKeys})))
}
