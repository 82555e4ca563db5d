package server

import (
	"cmp"
	"context"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

// This file serves durable consumers within the budget, and over gRPC. consumers_http.go has their routes.

// smallFetchBytes is the size of a batch that needs no room beyond what its request counts for.
const smallFetchBytes = openBytes / 2

// fetchEvents first asks for a full batch without waiting. Then it waits for a small one, so that idle consumers hold
// no room for answers. A full budget makes batches small and refuses waits, but the backlog still drains.
func (s *Server) fetchEvents(ctx context.Context, group string, f service.Fetch) (service.Delivery, error) {
	t, wait := tabOf(ctx), min(f.Wait, usualWait)
	f.Wait, f.MaxBytes = 0, min(cmp.Or(f.MaxBytes, service.FetchBytesDefault), service.FetchBytesMax)
	if !f.LeaseOnly {
		t.answer = s.pools.answers.Try(t.holder(group), f.MaxBytes)
	}
	if t.answer == nil {
		f.MaxBytes = min(f.MaxBytes, smallFetchBytes)
	}
	d, err := s.fetchOnce(ctx, group, f)
	if err != nil || wait == 0 || len(d.Events) > 0 || f.LeaseOnly && d.Turn != 0 {
		return d, err
	}
	if err := t.park(); err != nil {
		return d, err
	}
	f.Wait, f.MaxBytes = wait, min(f.MaxBytes, smallFetchBytes)
	return s.fetchOnce(ctx, group, f)
}

// fetchOnce expects that the request has room for f.MaxBytes.
func (s *Server) fetchOnce(ctx context.Context, group string, f service.Fetch) (service.Delivery, error) {
	limited, cancel := s.waitContext(ctx, f.Wait+s.cfg.RequestTimeout)
	defer cancel()
	d, err := s.svc.FetchEvents(limited, group, f)
	if err != nil && s.isStopping() {
		err = errStopping
	}
	if err := cmp.Or(accessEnded(ctx), err); err != nil {
		return service.Delivery{}, err
	}
	if len(d.Events) == 1 && len(d.Events[0].Data) > f.MaxBytes {
		tabOf(ctx).forgetAnswer()
		err = tabOf(ctx).holdLong(ctx, len(d.Events[0].Data))
	}
	return d, err
}

// changeConsumer takes the change's event in its text form.
func (s *Server) changeConsumer(ctx context.Context, group string, c service.ConsumerChange, event string) (err error) {
	c.Event, err = service.ParseEventID(event)
	if err != nil {
		return err
	}
	return s.svc.ChangeConsumer(ctx, group, c)
}

// skipEvents takes the event in its text form.
func (s *Server) skipEvents(ctx context.Context, group, consumer, through string) (dropped int, _ error) {
	id, err := service.ParseEventID(through)
	if err != nil {
		return 0, err
	}
	return s.svc.SkipEvents(ctx, group, consumer, id)
}

func (p *rpc) ListConsumers(ctx context.Context, m *pb.ListConsumersRequest) (*pb.ListConsumersResponse, error) {
	list, err := p.svc.ListConsumers(ctx, m.Group)
	return &pb.ListConsumersResponse{Consumers: each(list, consumerPB)}, toConnect(err)
}

func (p *rpc) FetchEvents(ctx context.Context, m *pb.FetchEventsRequest) (*pb.FetchEventsResponse, error) {
	after, err := service.ParseEventID(m.After)
	if err != nil {
		return nil, toConnect(err)
	}
	d, err := p.s.fetchEvents(ctx, m.Group, service.Fetch{
		Consumer: m.Consumer, Process: m.Process, Turn: m.Turn, After: after, LeaseOnly: m.LeaseOnly,
		Lease: time.Duration(m.LeaseMs) * time.Millisecond, Wait: time.Duration(m.WaitMs) * time.Millisecond,
		MaxBytes: batchLimit(m.MaxBytes), MaxEvents: batchLimit(m.MaxEvents),
	})
	return &pb.FetchEventsResponse{Turn: d.Turn, Events: each(d.Events, consumedEventPB)}, toConnect(callInfoFrom(ctx).errorFor(m.Group, err))
}

// batchLimit converts a limit on the bytes or events of a batch without an overflow.
func batchLimit[N uint32 | uint64](n N) int { return int(min(n, service.FetchBytesMax)) }

func (p *rpc) CreateConsumer(ctx context.Context, m *pb.CreateConsumerRequest) (*pb.ConsumerChanged, error) {
	return p.changeConsumer(ctx, m.Group, service.ConsumerChange{Op: service.ConsumerCreate, Consumer: m.Consumer, Topic: m.Topic, Prefix: m.Prefix}, "")
}

func (p *rpc) DeleteConsumer(ctx context.Context, m *pb.DeleteConsumerRequest) (*pb.ConsumerChanged, error) {
	return p.changeConsumer(ctx, m.Group, service.ConsumerChange{Op: service.ConsumerDelete, Consumer: m.Consumer}, "")
}

func (p *rpc) AckEvents(ctx context.Context, m *pb.AckEventsRequest) (*pb.ConsumerChanged, error) {
	return p.changeConsumer(ctx, m.Group, service.ConsumerChange{Op: service.ConsumerAck, Consumer: m.Consumer, Turn: m.Turn}, m.Through)
}

func (p *rpc) SkipEvents(ctx context.Context, m *pb.SkipEventsRequest) (*pb.ConsumerChanged, error) {
	dropped, err := p.s.skipEvents(ctx, m.Group, m.Consumer, m.Through)
	return &pb.ConsumerChanged{Dropped: new(int64(dropped))}, toConnect(callInfoFrom(ctx).errorFor(m.Group, err))
}

func (p *rpc) ReleaseConsumer(ctx context.Context, m *pb.ReleaseConsumerRequest) (*pb.ConsumerChanged, error) {
	return p.changeConsumer(ctx, m.Group, service.ConsumerChange{Op: service.ConsumerRelease, Consumer: m.Consumer, Turn: m.Turn}, "")
}

func (p *rpc) ResumeConsumer(ctx context.Context, m *pb.ResumeConsumerRequest) (*pb.ConsumerChanged, error) {
	return p.changeConsumer(ctx, m.Group, service.ConsumerChange{Op: service.ConsumerResume, Consumer: m.Consumer}, m.LastEvent)
}

func (p *rpc) changeConsumer(ctx context.Context, group string, c service.ConsumerChange, event string) (*pb.ConsumerChanged, error) {
	return &pb.ConsumerChanged{}, toConnect(callInfoFrom(ctx).errorFor(group, p.s.changeConsumer(ctx, group, c, event)))
}

func consumerPB(c service.ConsumerStatus) *pb.Consumer {
	return &pb.Consumer{
		Name: c.Name, Topic: c.Topic, Prefix: c.Prefix, Events: int64(c.Events), Bytes: int64(c.Bytes), Age: int64(c.Age),
		Position: c.Position.String(), Oldest: c.Oldest.String(), Newest: c.Newest.String(), Process: c.Process,
		Rewound: c.Rewound, Survived: c.Survived.String(), NeedsRebuild: c.NeedsRebuild,
	}
}

func consumedEventPB(e service.DeliveredEvent) *pb.ConsumedEvent {
	return &pb.ConsumedEvent{Id: e.ID.String(), Topic: []byte(e.Topic), Data: e.Data, Time: unixNano(e.Time), Oversized: e.Oversized}
}
