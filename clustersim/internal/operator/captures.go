package operator

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

const (
	// CapturesPauseNobody is the check of Capture.
	CapturesPauseNobody = "no client waits for a long capture"
	// CaptureKind is the step that makes captures long among the faults. Capture looks for it too.
	CaptureKind = "long captures"
	// CapturesTried counts the runs of Capture.
	CapturesTried = "a group with long captures is saved"

	longCapture = 8 * time.Second
)

// CaptureKinds returns the step of that kind.
func CaptureKinds(o *Operator) []world.Kind {
	return []world.Kind{task(CaptureKind, 4, 1, 5*time.Second, plan.Length, func(ctx context.Context, r *rand.Rand) {
		by := plan.Spread(r, 200*time.Millisecond, 2*time.Second).Round(time.Millisecond)
		o.w.Say("fault", "all captures take %v longer", by)
		defer o.w.Ledger.LengthenCaptures("", by)()
		<-ctx.Done()
		o.w.Say("fault", "captures no longer take those %v", by)
	})}
}

// Capture takes the plan's step of that kind once more, in a cluster that has come back. The captures of one group take
// long, while its leader takes a snapshot and gives a backup. Writes must go on.
func (o *Operator) Capture() {
	i := o.stepOf(CaptureKind)
	if i < 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool {
		return leaderOf(s) == nil || len(s.GetReplicas()) < 2
	})
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	// A leader whose snapshot is nearly due relies on a follower's capture of a few entries ago, which was still quick.
	// After this snapshot, the next is a whole interval away. If it fails, so does the one below.
	first, cancel := context.WithTimeout(context.Background(), commandTime)
	_ = snapshotLeader(first, o.w, s)
	cancel()
	o.w.Say("fault", "the captures of %s take %v", nameOf(s), longCapture)
	end, shorten := o.w.Steps.Begin(), o.w.Ledger.LengthenCaptures(nameOf(s), longCapture)
	o.writeWhile(cl, s, func(ctx context.Context) error {
		// A follower may have captured the present state while that was quick. Its leader would rely on that duration.
		if err := write(ctx, cl, s.GetInfo(), longCapture/2); err != nil {
			return err
		}
		if err := snapshotLeader(ctx, o.w, s); err != nil {
			return err
		}
		_, err := cl.Group(nameOf(s)).SaveSnapshot(ctx, io.Discard)
		return err
	})
	shorten()
	time.Sleep(longCapture) // the last one ends
	end()
	o.Mend()
	o.w.Count(CapturesTried)
}

// snapshotLeader has a group's leader take a snapshot, unless its node is down.
func snapshotLeader(ctx context.Context, w *world.World, s *pb.GroupStatusResponse) error {
	_, node := w.Computer(leaderOf(s).GetName()).Running()
	if node == nil {
		return nil
	}
	_, err := node.TakeSnapshot(ctx, nameOf(s))
	return err
}

// writeWhile writes to a group until a task has ended.
func (o *Operator) writeWhile(cl *client.Client, s *pb.GroupStatusResponse, do func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 12*longCapture)
	var doing sync.WaitGroup
	defer doing.Wait()
	doing.Go(func() {
		defer cancel()
		if err := do(ctx); err != nil {
			o.w.Fail(CapturesPauseNobody, "%s was not saved: %v", nameOf(s), err)
		}
	})
	for world.Sleep(ctx, 250*time.Millisecond) {
		if err := write(context.Background(), cl, s.GetInfo(), longCapture/2); err != nil {
			o.w.Fail(CapturesPauseNobody, "%s has taken no write for %v: %v", nameOf(s), longCapture/2, err)
		}
	}
}
