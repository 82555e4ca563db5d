package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/fsm/kv"
)

const (
	quotaSet   = "a quota is set"
	quotaTried = "a new quota is tried"
	// roomy is a quota that no run reaches.
	roomy = 1 << 30
)

// drawQuota returns a quota that refuses nearly all writes, or only the large ones, or none.
func drawQuota(r *rand.Rand) int64 {
	return int64(plan.OneOf(r, 1, plan.Spread(r, 300, 3000), plan.Spread(r, 3000, 300_000), 0))
}

func quotaText(quota int64) string {
	if quota == 0 {
		return "none"
	}
	return fmt.Sprint(quota)
}

func setQuota(group string, quota int64) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(group).SetQuota(ctx, quota)
	}, "group quota %s %s", group, quotaText(quota))
}

// changeQuota sets a quota, and checks that the next command is executed with it. The clients check
// what the machine makes of it.
func (o *Operator) changeQuota(ctx context.Context, r *rand.Rand) {
	l, quota := o.w.Ledger, drawQuota(r)
	if len(l.Groups()) == 0 || !o.quotas.TryLock() {
		return
	}
	defer o.quotas.Unlock()
	group := plan.OneOf(r, l.Groups()...)
	isFirst := !slices.Contains(o.quotaChanged, group)
	o.quotaChanged = append(o.quotaChanged, group)
	if o.run(ctx, r, setQuota(group, quota)) != nil {
		return
	}
	o.w.Count(quotaSet)
	cl := o.client(r)
	defer cl.Close()
	probe := kv.Delete(fmt.Sprint("operator ", r.Uint64()))
	_, _ = cl.Group(group).ProposeWithoutSession(ctx, probe)
	// A try of an earlier change may arrive late, a new group of this name has its own quota, and a
	// restore may bring the backup's.
	if !isFirst || l.Expected(group, ledger.Destroy) || l.Expected(group, ledger.Restore) {
		return
	}
	for _, e := range l.Executions(probe) {
		if o.w.Count(quotaTried); e.Quota != quota {
			o.w.Fail("a quota applies once it is set", "%s has executed %s with the quota %d, after it was set to %d", group, e, e.Quota, quota)
		}
	}
}

// makeRoom raises a quota that the clients' last writes could meet. It does not remove the quota, which
// should live through the disasters. The group must come to have the catalogue's quota.
func (m *mending) makeRoom(s *pb.GroupStatusResponse) error {
	switch want, has := s.GetInfo().GetSpec().GetQuota(), s.GetUsage().GetQuota(); {
	case want != has:
		return fmt.Errorf("%s has the quota %d, and the catalogue says %d", nameOf(s), has, want)
	case has != 0 && has < roomy:
		return fmt.Errorf("the quota of %s had to be raised, with the result: %v", nameOf(s), m.attempt(setQuota(nameOf(s), roomy)))
	}
	return nil
}
