package operator

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/sinks"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

const (
	// ConsumerKind is the step that creates consumers on the clients' groups. They run until Drain.
	ConsumerKind = "create consumers"
	// FeedKind is the step that Feed looks for. It does nothing among the faults.
	FeedKind = "consumers of a durable machine"
	// BacklogIsBounded is the check that commands are rejected at the limit.
	BacklogIsBounded = "a full backlog rejects commands"
	// BacklogFilled is counted.
	BacklogFilled = "a backlog is full"

	// largeBacklog is a limit that no run reaches.
	largeBacklog = 32 << 20
)

// ConsumerKinds returns the steps about consumers.
func ConsumerKinds(o *Operator) []world.Kind {
	return []world.Kind{
		task(ConsumerKind, 2, 2, 3*time.Second, 10*time.Second, func(ctx context.Context, r *rand.Rand) {
			group := plan.OneOf(r, o.w.Ledger.Groups()...)
			if o.crew().Create(ctx, r, group, true) && r.IntN(2) == 0 {
				o.crew().Create(ctx, r, group, false)
			}
		}),
		task("change a consumer", 3, 4, time.Second, 5*time.Second, func(ctx context.Context, r *rand.Rand) { o.crew().Meddle(ctx, r) }),
		task("fill a backlog", 3, 1, 2*time.Second, 15*time.Second, o.fillBacklog),
		task(FeedKind, 6, 1, 0, 0, func(context.Context, *rand.Rand) {}),
		task(OneCopyKind, 10, 1, 0, 0, func(context.Context, *rand.Rand) {}),
	}
}

// Drain checks that the consumers of the clients' groups get to the end, and stops them.
func (o *Operator) Drain() { o.crew().Finish() }

func limitBacklog(group string, bytes int64) command {
	return setLimits(group, &pb.Limits{BacklogBytes: bytes})
}

// fillBacklog gives a group a small limit, and stops the consumers for a while. Mend raises the limit again.
func (o *Operator) fillBacklog(ctx context.Context, r *rand.Rand) {
	if o.stepOf(ConsumerKind) < 0 {
		return
	}
	group := plan.OneOf(r, o.w.Ledger.Groups()...)
	o.w.Ledger.Expect(ledger.LimitBacklog, group)
	_ = o.run(ctx, r, limitBacklog(group, plan.Spread[int64](r, 500, 5000)))
	defer o.crew().Pause()()
	<-ctx.Done()
}

// makeRoomForEvents raises a limit that the clients' last writes could meet.
func (m *mending) makeRoomForEvents(s *pb.GroupStatusResponse) error {
	if limit := s.GetInfo().GetSpec().GetLimits().GetBacklogBytes(); limit == 0 || limit >= largeBacklog {
		return nil
	}
	return fmt.Errorf("the backlog limit of %s had to be raised, with the result: %v", nameOf(s), m.attempt(limitBacklog(nameOf(s), largeBacklog)))
}

// isUpToConsumer reports whether only a consumer's process can end a problem. The copy of a group has none.
func isUpToConsumer(s *pb.GroupStatusResponse, text string) bool {
	return slices.ContainsFunc(s.GetHealth().GetProblems(), func(p *pb.Problem) bool {
		return p.GetText() == text && (p.GetName() == "consumer-lags" || p.GetName() == "consumer-rewound")
	})
}

// Feed takes the plan's steps of that kind, in a cluster that has come back. A durable machine does not execute again
// what it has stored, so its events must outlive crashes in another way.
func (o *Operator) Feed() {
	o.onDurableGroup(FeedKind, world.FeedGroup, world.FeedMachine, func(g *durableGroup) {
		f := &feeding{g, sinks.NewCrew(o.w)}
		defer f.consumers.Finish()
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if f.consumers.Create(ctx, f.r, f.name, true) && f.consumers.Create(ctx, f.r, f.name, false) { // it fails at an earlier feature level
			f.play()
		}
	})
}

// feeding is one such step.
type feeding struct {
	*durableGroup
	consumers *sinks.Crew
}

func (f *feeding) play() {
	defer f.w.Steps.Begin()()
	steps := []func(){f.restore, f.fill}
	for range 8 {
		steps = append(steps, plan.OneOf(f.r, f.crash, f.crash, f.crashWithBacklog, f.loseMachine, f.upgrade, f.maintain, f.meddle))
	}
	for _, i := range f.r.Perm(len(steps)) {
		time.Sleep(plan.Spread(f.r, 200*time.Millisecond, 3*time.Second))
		steps[i]()
	}
}

func (f *feeding) meddle() { f.consumers.Meddle(context.Background(), f.r) }

func (f *feeding) crashWithBacklog() {
	defer f.consumers.Pause()()
	time.Sleep(time.Second)
	f.crash()
}

func (f *feeding) maintain() {
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	plan.OneOf(f.r, f.transfer, f.takeSnapshot, f.rebuildReplica, f.shrinkReplica)(ctx, f.r, f.name, plan.OneOf(f.r, f.computers...).Name)
}

// restore returns the group to a backup that lacks events which a consumer has stored.
func (f *feeding) restore() {
	var file bytes.Buffer
	save := commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(f.name).SaveSnapshot(ctx, &file)
		return err
	}, "group snapshot save %s", f.name)
	if !f.try(save) {
		return
	}
	f.awaitNewEvent()
	if f.r.IntN(4) == 0 { // the operator comes before the processes
		defer f.consumers.Pause()()
		defer f.meddle()
	}
	f.try(commandf(func(ctx context.Context, cl *client.Client) error {
		f.w.Ledger.Expect(ledger.Restore, f.name)
		_, err := cl.Group(f.name).Restore(ctx, &file, client.RestoreOptions{AcceptLoss: true})
		return err
	}, "group snapshot restore %s", f.name))
}

// awaitNewEvent waits until a consumer has stored an event that does not exist yet. It gives up after a minute,
// because the consumers may have been deleted.
func (f *feeding) awaitNewEvent() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for newest := f.w.Ledger.Feed.Len(); world.Sleep(ctx, 5*time.Second); {
		if f.consumers.HasStoredAfter(newest) {
			return
		}
	}
}

// fill sends twice as much as the limit has room for, to a consumer that no process runs.
func (f *feeding) fill() {
	const commands, eventsEach, dataBytes = 12, 10, 16
	create := commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(f.name).CreateConsumer(ctx, client.ConsumerSpec{Name: "idle"})
	}, "consumer create %s idle", f.name)
	defer f.try(limitBacklog(f.name, largeBacklog))
	if !f.try(create) || !f.try(limitBacklog(f.name, commands*eventsEach*dataBytes/2)) {
		return
	}
	for range commands {
		if err := proposeOnce(f.cl, f.name, feed.Command(eventsEach, 0, f.r.Uint64())); err != nil {
			if errors.Is(err, client.ErrNoRoom) {
				f.w.Count(BacklogFilled)
			}
			return
		}
	}
	f.w.Fail(BacklogIsBounded, "%s has taken %d events for a consumer that does not run", f.name, commands*eventsEach)
}
