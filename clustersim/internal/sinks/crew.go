package sinks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	callTime    = 5 * time.Second
	drainWithin = 90 * time.Second
)

// A Crew is some consumers with their processes, and the producers of their events. It is safe for concurrent use.
type Crew struct {
	w       *world.World
	cl      *client.Client
	life    context.Context
	end     context.CancelFunc
	running sync.WaitGroup
	ids     sync.Map

	isPaused, isEnding atomic.Bool

	mu    sync.Mutex
	sinks []*sink
}

// NewCrew returns a crew without consumers. Finish ends it.
func NewCrew(w *world.World) *Crew {
	c := &Crew{w: w, cl: w.NewClient("producer", client.Config{}, w.Computers...)}
	c.life, c.end = context.WithCancel(context.Background())
	return c
}

var errNoAnswer = errors.New("the node does not answer")

// call makes one call at any running node.
func (c *Crew) call(ctx context.Context, r *rand.Rand, do func(context.Context, service.Service) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	for _, i := range r.Perm(len(c.w.Computers)) {
		p, node := c.w.Computers[i].Running()
		if p == nil {
			continue
		}
		var to service.Service = node
		if c.w.SpoilConsumers != nil {
			to = c.w.SpoilConsumers(to)
		}
		if err := do(ctx, to); p.Alive() {
			return err
		}
		break
	}
	return errNoAnswer
}

func (c *Crew) change(ctx context.Context, r *rand.Rand, s *sink, change service.ConsumerChange) error {
	change.Consumer = s.name
	return c.call(ctx, r, func(ctx context.Context, node service.Service) error {
		return node.ChangeConsumer(ctx, s.group, change)
	})
}

// order is a change by the operator.
func (c *Crew) order(ctx context.Context, r *rand.Rand, s *sink, verb string, change service.ConsumerChange) bool {
	err := c.change(ctx, r, s, change)
	c.w.Say("operator", "diarchy consumer %s %s %s %s%s: error %v", verb, s.group, s.name, change.Topic, change.Event, err)
	return err == nil
}

func (c *Crew) status(ctx context.Context, r *rand.Rand, s *sink) (status service.ConsumerStatus, err error) {
	err = c.call(ctx, r, func(ctx context.Context, node service.Service) error {
		list, err := node.ListConsumers(ctx, s.group)
		if i := slices.IndexFunc(list, func(c service.ConsumerStatus) bool { return c.Name == s.name }); i >= 0 {
			status = list[i]
		} else if err == nil {
			err = engine.ErrNoSuchConsumer
		}
		return err
	})
	return status, err
}

// newest returns the last event of a group's feed.
func (c *Crew) newest(ctx context.Context, group string) (*feed.Event, client.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	a, err := c.cl.Group(group).Query(ctx, []byte(feed.Mark), client.ReadOptions{})
	return c.w.Ledger.Feed.Find(a.Value), a.Token, err
}

// Create tries to create a consumer until ctx ends, and starts its processes. It reports whether it has.
func (c *Crew) Create(ctx context.Context, r *rand.Rand, group string, hasPosition bool) bool {
	s := &sink{
		w: c.w, ids: &c.ids, group: group, name: fmt.Sprintf("sink-%08x", r.Uint32()), topic: plan.OneOf(r, feed.Prefix, feed.Prefix, feed.OddTopic),
		hasPosition: hasPosition, got: map[*feed.Event]bool{},
	}
	for !c.order(ctx, r, s, "create", service.ConsumerChange{Op: service.ConsumerCreate, Topic: s.topic, Prefix: s.topic == feed.Prefix}) {
		if !world.Sleep(ctx, time.Second) {
			return false
		}
	}
	s.createdAt = c.w.Ledger.Feed.Len()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.ContainsFunc(c.sinks, func(o *sink) bool { return o.group == group }) {
		own := plan.Rand(r.Uint64(), "producer")
		c.running.Go(func() { c.produce(own, group) })
	}
	c.sinks = append(c.sinks, s)
	for range plan.Between(r, 1, 3) {
		k := &worker{sink: s, crew: c, r: plan.Rand(r.Uint64(), "worker")}
		c.running.Go(func() { k.run(c.life) })
	}
	return true
}

// produce slows down as the run goes on, but does not stop: the disasters must have events to lose.
func (c *Crew) produce(r *rand.Rand, group string) {
	for began := time.Now(); world.Sleep(c.life, plan.Between(r, 0, 200*time.Millisecond+time.Since(began)/50)) && !c.isEnding.Load(); {
		delay := plan.OneOf(r, 0, plan.Spread(r, time.Millisecond, 2*time.Second))
		ctx, cancel := context.WithTimeout(c.life, callTime)
		_, _ = c.cl.Group(group).ProposeWithoutSession(ctx, feed.Command(r.IntN(5), delay, r.Uint64())) // the feed knows what has happened
		cancel()
	}
}

func (c *Crew) anySink(r *rand.Rand) *sink {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.sinks) == 0 {
		return nil
	}
	return plan.OneOf(r, c.sinks...)
}

// HasStoredAfter reports whether any consumer has stored an event with a higher serial number.
func (c *Crew) HasStoredAfter(serial int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.sinks, func(s *sink) bool { return s.hasStoredAfter(serial) })
}

// Pause keeps all processes down until the result is called.
func (c *Crew) Pause() (end func()) {
	c.w.Say("fault", "the consumers' processes are down")
	c.isPaused.Store(true)
	return func() { c.isPaused.Store(false) }
}

// Meddle skips the backlog of any consumer, or resumes or deletes it. Its processes are not told.
func (c *Crew) Meddle(ctx context.Context, r *rand.Rand) {
	s := c.anySink(r)
	if s == nil {
		return
	}
	switch status, err := c.status(ctx, r, s); {
	case err != nil:
	case status.Rewound && r.IntN(4) != 0:
		s.update(func() { s.isResumed = true })
		if c.order(ctx, r, s, "resume", service.ConsumerChange{Op: service.ConsumerResume}) {
			c.w.Count(countResumed)
		}
	case r.IntN(4) == 0:
		s.update(func() { s.isDeleted = true })
		if c.order(ctx, r, s, "delete", service.ConsumerChange{Op: service.ConsumerDelete}) {
			c.w.Count(countDeleted)
		}
	case status.Events > 0:
		s.update(func() { s.skippedTo = c.w.Ledger.Feed.Len() })
		if c.order(ctx, r, s, "skip", service.ConsumerChange{Op: service.ConsumerSkip, Event: status.Newest}) {
			c.w.Count(countSkipped)
		}
	}
}

// Finish is called when the faults have ended. It checks that every consumer gets to the end, and stops the processes.
func (c *Crew) Finish() {
	c.isEnding.Store(true)
	r := plan.Rand(c.w.Plan.Seed, "drain")
	ctx, cancel := context.WithTimeout(c.life, drainWithin)
	defer cancel()
	for _, s := range c.sinks {
		for err := c.checkDrained(c.life, r, s); err != nil; err = c.checkDrained(c.life, r, s) {
			if !world.Sleep(ctx, 500*time.Millisecond) {
				s.fail(Drains, "is not at the end after %v: %v", drainWithin, err)
				break
			}
		}
	}
	c.end()
	c.running.Wait()
	_ = c.cl.Close() // never fails
}

func (c *Crew) checkDrained(ctx context.Context, r *rand.Rand, s *sink) error {
	newest, _, queryErr := c.newest(ctx, s.group)
	switch status, err := c.status(ctx, r, s); {
	case errors.Is(err, engine.ErrNoSuchConsumer), errors.Is(err, engine.ErrNoSuchGroup):
		s.rejected(service.EventID{}, string(engine.AsError(err).Code), err)
	case err != nil || queryErr != nil:
		return errors.Join(err, queryErr)
	case status.Events > 0 || status.Rewound:
		return fmt.Errorf("%+v", status)
	default:
		s.checkEnd(newest)
	}
	return nil
}
