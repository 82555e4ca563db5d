package planted

import (
	"context"
	"errors"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage/memfs"
)

// The faults that the checks of consumers must notice.
const (
	EventsAreDropped   = "some events reach no backlog"
	EventsAreDoubled   = "some events enter the backlog twice"
	EventsAreChanged   = "some events get other data"
	NoEventIsKept      = "no event counts for the backlog"
	PositionIsIgnored  = "a fetch begins at the last acknowledgement"
	RewindIsHidden     = "a rewound consumer goes on"
	RewindGoesTooFar   = "a rewind names too early an event"
	ConsumersVanish    = "a fetch finds no consumer"
	NothingIsDelivered = "a fetch returns no events"
	OldFilesStay       = "a database cannot be deleted"
)

// Consumers returns those faults. They begin at plan.BeforeStart.
func Consumers() []world.Kind {
	return []world.Kind{
		emitting(EventsAreDropped, 3, func(string) []string { return nil }),
		emitting(EventsAreDoubled, 3, func(data string) []string { return []string{data, data} }),
		emitting(EventsAreChanged, 3, func(data string) []string { return []string{data + "!"} }),
		emitting(NoEventIsKept, 1, func(string) []string { return nil }),
		fetching(PositionIsIgnored), fetching(RewindIsHidden), fetching(RewindGoesTooFar), fetching(ConsumersVanish), fetching(NothingIsDelivered),
		{Kind: plan.Kind{Name: OldFilesStay}, Do: keepOldFiles},
	}
}

func keepOldFiles(_ context.Context, w *world.World, _ *rand.Rand) {
	for _, c := range w.Computers {
		c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
			if op.Kind == memfs.Rename && strings.HasPrefix(path.Base(op.Name), "trial-") {
				return syscall.EIO
			}
			return nil
		})
	}
}

func emitting(name string, oneIn int, instead func(data string) []string) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		w.Ledger.Feed.Spoil = func(e *feed.Event) []string {
			if e.Serial%oneIn == 0 {
				return instead(e.Data)
			}
			return []string{e.Data}
		}
	}}
}

func fetching(fault string) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: fault}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		w.SpoilConsumers = func(node service.Service) service.Service { return faultyConsumers{node, fault} }
	}}
}

type faultyConsumers struct {
	service.Service
	fault string
}

func (c faultyConsumers) FetchEvents(ctx context.Context, group string, f service.Fetch) (service.Delivery, error) {
	if c.fault == PositionIsIgnored {
		f.After = service.EventID{}
	}
	d, err := c.Service.FetchEvents(ctx, group, f)
	switch isRewound := errors.Is(err, engine.ErrConsumerRewound); {
	case c.fault == ConsumersVanish:
		err = engine.ErrNoSuchConsumer
	case c.fault == NothingIsDelivered:
		d.Events = nil
	case c.fault == RewindGoesTooFar && isRewound:
		err = engine.ErrConsumerRewound
	case c.fault == RewindIsHidden && isRewound:
		err = c.hideRewind(ctx, group, &f)
		if err == nil {
			d, err = c.Service.FetchEvents(ctx, group, f)
		}
	}
	return d, err
}

// hideRewind resumes a consumer, and lets a fetch go on behind the events that have survived.
func (c faultyConsumers) hideRewind(ctx context.Context, group string, f *service.Fetch) error {
	list, err := c.ListConsumers(ctx, group)
	for _, s := range list {
		if s.Name == f.Consumer && !f.After.IsZero() {
			f.After = s.Survived
		}
	}
	return errors.Join(err, c.Service.ChangeConsumer(ctx, group, service.ConsumerChange{Op: service.ConsumerResume, Consumer: f.Consumer}))
}

func (c faultyConsumers) ChangeConsumer(ctx context.Context, group string, change service.ConsumerChange) error {
	if c.fault == PositionIsIgnored && change.Op == service.ConsumerAck {
		return nil
	}
	if err := c.Service.ChangeConsumer(ctx, group, change); !errors.Is(err, engine.ErrConsumerRewound) {
		return err
	}
	return nil // only a fetch tells of a rewind
}
