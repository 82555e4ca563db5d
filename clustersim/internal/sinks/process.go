package sinks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A worker is a host that runs one process of a consumer after the other.
type worker struct {
	*sink
	crew *Crew
	r    *rand.Rand
}

func (k *worker) run(ctx context.Context) {
	for world.Sleep(ctx, plan.Spread(k.r, 200*time.Millisecond, 3*time.Second)) {
		if k.crew.isPaused.Load() {
			continue
		}
		life, crash := context.WithTimeout(ctx, plan.Spread(k.r, time.Second, 30*time.Second))
		if k.r.IntN(2) == 0 || k.w.SpoilConsumers != nil {
			k.fetchAnywhere(life)
		} else {
			k.consume(life)
		}
		crash()
	}
}

// stall is the time between two steps of a process, which may outlast its lease. It returns false if the process crashes.
func (k *worker) stall(ctx context.Context) bool {
	switch n := k.r.IntN(30); {
	case k.crew.isPaused.Load():
		return false
	case k.crew.isEnding.Load() || n > 1:
		return world.Sleep(ctx, plan.Spread(k.r, time.Millisecond, 50*time.Millisecond))
	default:
		return n == 0 && world.Sleep(ctx, plan.Between(k.r, time.Second, 6*time.Second))
	}
}

func (k *worker) drawFetch() service.Fetch {
	f := service.Fetch{
		Consumer: k.name, Process: fmt.Sprintf("%08x", k.r.Uint32()), Lease: plan.Between(k.r, service.LeaseMin, 4*time.Second), Wait: time.Minute,
	}
	if !k.crew.isEnding.Load() {
		f.MaxEvents, f.MaxBytes = plan.OneOf(k.r, 0, 0, 1, 5), plan.OneOf(k.r, 0, 0, 300)
	}
	return f
}

// fetchAnywhere is a process that makes each call at any node. It renews its lease only by its fetches.
func (k *worker) fetchAnywhere(ctx context.Context) {
	f := k.drawFetch()
	var acknowledged service.EventID
	for ctx.Err() == nil {
		position := k.position()
		f.After, f.LeaseOnly = position, f.Turn == 0
		var d service.Delivery
		err := k.crew.call(ctx, k.r, func(ctx context.Context, node service.Service) (err error) {
			d, err = node.FetchEvents(ctx, k.group, f)
			return err
		})
		if err == nil {
			f.Turn = d.Turn
		}
		if !k.stall(ctx) {
			return
		}
		switch {
		case err != nil || f.LeaseOnly:
		case len(d.Events) == 0 && !position.IsZero() && position != acknowledged: // the process before may have crashed before its acknowledgement
			acknowledged = position
			err = k.acknowledge(ctx, f.Turn, acknowledged)
		case len(d.Events) > 0 && k.store(position, d.Events):
			if !k.stall(ctx) {
				return
			}
			acknowledged = d.Events[len(d.Events)-1].ID
			err = k.acknowledge(ctx, f.Turn, acknowledged)
		}
		if said, ok := errors.AsType[*engine.Error](err); ok {
			k.failed(ctx, position, string(said.Code), said.LastEvent, err)
		}
		if err != nil {
			f.Turn, acknowledged = 0, service.EventID{}
			world.Sleep(ctx, plan.Between(k.r, 100*time.Millisecond, time.Second))
		}
	}
}

// consume is a process with the Go client's loop. It mostly ends without giving its turn back.
func (k *worker) consume(ctx context.Context) {
	known := slices.Clone(k.w.Computers)
	k.r.Shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
	cl, f := k.w.NewClient(k.name, client.Config{}, known...), k.drawFetch()
	defer cl.Close()
	defer context.AfterFunc(ctx, func() { _ = cl.Close() })()
	var position service.EventID
	o := client.ConsumeOptions{Lease: f.Lease, MaxEvents: f.MaxEvents, MaxBytes: f.MaxBytes}
	if k.hasPosition {
		position = k.position()
		o.Position = func(context.Context) (string, error) {
			position = k.position()
			return position.String(), nil
		}
	}
	for batch, err := range cl.Group(k.group).Consume(k.crew.life, k.name, o) {
		if said, ok := errors.AsType[*client.Error](err); ok && ctx.Err() == nil {
			k.failed(ctx, position, said.Code, said.LastEvent, err)
		}
		if err != nil || !k.stall(ctx) {
			return
		}
		var events []service.DeliveredEvent
		for _, e := range batch.Events {
			events = append(events, service.DeliveredEvent{ID: parseID(e.ID), Time: e.Time, Topic: e.Topic, Data: e.Data, Oversized: e.Oversized})
		}
		if k.r.IntN(20) == 0 || !k.store(parseID(batch.Previous), events) { // the transaction has failed
			continue
		}
		if !k.stall(ctx) {
			return
		}
		if k.hasPosition {
			position = parseID(batch.Last)
		}
		_ = batch.Ack(ctx) // the loop gets the error too
	}
}

// parseID returns the zero value for what is no id. That fails a check.
func parseID(text string) service.EventID {
	id, _ := service.ParseEventID(text)
	return id
}

func (k *worker) acknowledge(ctx context.Context, turn uint64, id service.EventID) error {
	return k.crew.change(ctx, k.r, k.sink, service.ConsumerChange{Op: service.ConsumerAck, Turn: turn, Event: id})
}

// failed does what the manual says about an error that has come at a position.
func (k *worker) failed(ctx context.Context, position service.EventID, code, lastEvent string, err error) {
	k.rejected(position, code, err)
	if code == pb.CodeCompacted {
		k.resumeRebuilt(ctx)
	}
	if code != pb.CodeConsumerRewound {
		return
	}
	survived := parseID(lastEvent)
	undone, isStale := k.rewind(position, survived)
	if isStale {
		return
	}
	l := k.w.Ledger
	// Another loss may bring the event back, and replicas that a recovery has left behind still have it.
	if newest, at, err := k.crew.newest(ctx, k.group); undone != nil && err == nil && newest.Includes(undone) && l.Losses(k.group) == 1 &&
		(!l.Expected(k.group, ledger.Recover) || l.Identity(at.History).Incarnation > 0) {
		k.fail(RewindIsTrue, "was told to undo all after %s, but the group still has %s", survived, undone)
	}
	_ = k.crew.change(ctx, k.r, k.sink, service.ConsumerChange{Op: service.ConsumerResume, Event: survived}) // or the error comes again
}

// resumeRebuilt resumes the consumer if a corrected restore has stopped it. Its store has just started again.
func (k *worker) resumeRebuilt(ctx context.Context) {
	status, err := k.crew.status(ctx, k.r, k.sink)
	if err != nil || !status.NeedsRebuild {
		return
	}
	k.update(func() { k.isResumed = true })
	k.crew.order(ctx, k.r, k.sink, "resume", service.ConsumerChange{Op: service.ConsumerResume})
}
