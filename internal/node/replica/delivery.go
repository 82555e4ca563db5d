package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// Consumers serves a group's durable consumers on its leader. See service.Service.
type Consumers struct{ g *Group }

// Consumers returns the group's consumers.
func (g *Group) Consumers() Consumers { return Consumers{g} }

// List implements service.Service.ListConsumers.
func (cs Consumers) List(ctx context.Context) ([]service.ConsumerStatus, error) {
	l, err := cs.catchUp(ctx)
	if err != nil {
		return nil, err
	}
	return cs.status(l), nil
}

// status takes nil unless this replica leads.
func (cs Consumers) status(l *leader) (list []service.ConsumerStatus) {
	table := cs.g.a.consumers.Load()
	for c := range table.All() {
		now, _ := cs.g.cfg.now()
		s := c.Status(now)
		if l != nil {
			s.DeliveredAlone = l.consumerBatches.DeliveredAlone(s.Name, s.Oldest)
			if l.consumerLeases.Left(table, c.Turn, time.Now()) == 0 {
				s.Process = ""
			}
		}
		list = append(list, s)
	}
	return list
}

// Change implements service.Service.ChangeConsumer.
func (cs Consumers) Change(ctx context.Context, c service.ConsumerChange) error {
	_, err := cs.change(ctx, c)
	return err
}

// Skip implements service.Service.SkipEvents.
func (cs Consumers) Skip(ctx context.Context, consumer string, through service.EventID) (dropped int, _ error) {
	receipt, err := cs.change(ctx, service.ConsumerChange{Op: service.ConsumerSkip, Consumer: consumer, Event: through})
	n, _ := binary.Uvarint(receipt.Value)
	return int(n), err
}

func (cs Consumers) change(ctx context.Context, c service.ConsumerChange) (none service.Receipt, _ error) {
	g := cs.g
	if err := cmp.Or(c.Validate(), cs.checkReady()); err != nil {
		return none, err
	}
	if cs.checkChange(&c) != nil { // perhaps only because this replica is behind
		if _, err := cs.catchUp(ctx); err != nil {
			return none, err
		}
		if err := cs.checkChange(&c); err != nil {
			return none, err
		}
	}
	if err := g.proposer.followLevel(ctx); err != nil {
		return none, err
	}
	receipt, err := g.proposer.control(ctx, (&consumers.Change{ConsumerChange: c}).Encode())
	switch _, l := g.leaderLoop.current(); {
	case l == nil:
	case c.Op == service.ConsumerDelete:
		l.consumerBatches.Forget(c.Consumer)
	case errors.Is(err, engine.ErrConsumerReplaced):
		l.consumerLeases.NoteLateAck(g.a.consumers.Load(), &c, time.Now())
	}
	return receipt, err
}

// checkChange has the checks that depend on the machine. In the log, a replay by another build could decide them otherwise.
func (cs Consumers) checkChange(c *service.ConsumerChange) error {
	if c.Op == service.ConsumerCreate && !cs.g.a.emits.Load() {
		return engine.ErrUnsupported.Because("the state machine of group %q has no events: its Open does not return Capabilities.Events", cs.g.cfg.Identity.Name)
	}
	return cs.g.a.consumers.Load().CheckEvent(c)
}

func (cs Consumers) checkReady() error {
	p := &cs.g.proposer
	switch {
	case !p.allRead(level.Consumers):
		return engine.ErrUnsupported.Because("a consumer needs feature level %d, which the cluster has not reached: see 'diarchy upgrade status'", level.Consumers)
	case p.isDistrusted():
		return p.whyQuarantined()
	case p.life().MustStandAside(), p.life().StandsAside(): // it has dropped the table
		return life.ErrAskAnother
	}
	return cmp.Or(p.checkRenumbered(), p.checkLoaded())
}

// catchUp returns once this replica is the confirmed leader, and has executed all that earlier leaders have committed.
func (cs Consumers) catchUp(ctx context.Context) (*leader, error) {
	s, l := cs.g.leaderLoop.current()
	if l == nil {
		return nil, NotLeader(s)
	}
	if err := cs.g.barrier.awaitReadIndex(ctx); err != nil {
		return nil, err
	}
	return l, cs.checkReady()
}

// unnamedProcess stands for all callers without a name.
const unnamedProcess = "unnamed"

// Fetch implements service.Service.FetchEvents.
func (cs Consumers) Fetch(ctx context.Context, request service.Fetch) (service.Delivery, error) {
	if err := request.Validate(); err != nil {
		return service.Delivery{}, err
	}
	f := &fetch{Fetch: request, g: cs.g}
	f.Process, f.Lease = cmp.Or(f.Process, unnamedProcess), cmp.Or(f.Lease, service.LeaseDefault)
	f.Wait = min(f.Wait, f.Lease/2)
	if deadline, ok := ctx.Deadline(); ok {
		f.Wait = min(f.Wait, time.Until(deadline)*9/10)
	}
	f.until = time.Now().Add(f.Wait)
	f.renew() // first, because the applier may be busy for longer than the lease
	var err error
	if f.leader, err = cs.catchUp(ctx); err != nil {
		return service.Delivery{}, err
	}
	f.renew()
	f.pass = cs.g.a.passFor(life.Follower)
	return f.run(ctx)
}

// A fetch is one call of Consumers.Fetch.
type fetch struct {
	service.Fetch
	g      *Group
	leader *leader
	pass   pass
	until  time.Time
}

// renew starts the lease anew, if the caller is the active process.
func (f *fetch) renew() {
	table := f.g.a.consumers.Load()
	c, err := table.Find(f.Consumer)
	if _, l := f.g.leaderLoop.current(); l != nil && err == nil && f.holds(c.Turn) {
		l.consumerLeases.Renew(table, c.Turn, time.Now())
	}
}

func (f *fetch) holds(turn consumers.Turn) bool {
	if f.Turn != 0 {
		return turn.ID == f.Turn
	}
	return turn.Process == f.Process
}

func (f *fetch) run(ctx context.Context) (service.Delivery, error) {
	for mayClaim := true; ; {
		changed, replicaChanged := f.g.a.consumers.changes.Wait(), f.g.changes.Wait()
		table := f.g.a.consumers.Load()
		c, err := f.find(table)
		if err != nil {
			return service.Delivery{}, err
		}
		var d service.Delivery
		wait, leaseLeft := time.Until(f.until), f.leader.consumerLeases.Left(table, c.Turn, time.Now())
		isOver := leaseLeft == 0 || f.leader.consumerStalls.Observe(table, c, time.Now())
		switch isActive := f.holds(c.Turn); {
		case mayClaim && f.Turn == 0 && (isActive && c.Turn.Lease != f.Lease || !isActive && isOver):
			if !isActive && leaseLeft > 0 {
				f.g.cfg.Logger.Warn("replacing a consumer's process that acknowledges nothing", "consumer", f.Consumer, "process", c.Turn.Process, "by", f.Process)
			}
			if err := f.claim(ctx, c.Turn); err != nil {
				return service.Delivery{}, err
			}
			mayClaim = false
			continue
		case isActive && f.LeaseOnly:
			return service.Delivery{Turn: c.Turn.ID}, nil
		case isActive:
			d.Turn = c.Turn.ID
			if d.Events, err = f.leader.consumerBatches.Next(table, c, f.Fetch); err != nil {
				return service.Delivery{}, err
			}
			if len(d.Events) > 0 {
				f.renew() // the caller gets a whole lease for them
				return d, nil
			}
			wait = min(wait, leaseLeft-c.Turn.Lease/2)
		case !mayClaim: // another process was faster
			return d, nil
		case leaseLeft < wait:
			if err := f.await(ctx, leaseLeft, changed, replicaChanged); err != nil {
				return d, err
			}
			continue
		}
		if wait <= 0 {
			return d, nil
		}
		if err := f.await(ctx, wait, changed, replicaChanged); err != nil {
			return service.Delivery{}, err
		}
	}
}

// find returns the consumer, if the table may be shown. A skip can undo what a follower has executed, or a leader after
// its handover note. So this replica must still lead its term after it has loaded the table.
func (f *fetch) find(table *consumers.Table) (*consumers.Consumer, error) {
	isLeaving := f.g.a.departure.leaving.Load() > 0
	switch s, l := f.g.leaderLoop.current(); {
	case f.g.closing.Load():
		return nil, engine.ErrStopped
	case isLeaving:
		return nil, errLeaving
	case l != f.leader:
		return nil, NotLeader(s)
	}
	c, err := table.Find(f.Consumer)
	if err = cmp.Or(f.pass.check(), err); err != nil {
		return nil, err
	}
	return c, c.Check(f.Turn)
}

func (f *fetch) claim(ctx context.Context, from consumers.Turn) error {
	change := consumers.Change{Process: f.Process, Lease: f.Lease}
	change.Op, change.Consumer, change.Turn = consumers.Claim, f.Consumer, from.ID
	_, err := f.g.proposer.control(ctx, change.Encode())
	return err
}

func (f *fetch) await(ctx context.Context, atMost time.Duration, one, other <-chan struct{}) error {
	select {
	case <-one:
	case <-other:
	case <-time.After(atMost):
	case <-ctx.Done():
		return engine.ErrDeadline
	}
	return nil
}
