package inbound

import (
	"context"
	"encoding/json"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/failovervote"
	"github.com/diarchy/diarchy/framework/internal/mover"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Witness implements peerpb.PeerServer.
func (s *Server) Witness(ctx context.Context, theirs *peerpb.Stamp) (*peerpb.Stamp, error) {
	from, err := callerOf(ctx)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	_ = s.cfg.Lineage.Check(from, theirs.Data) // the caller finds the same in the response
	return &peerpb.Stamp{Data: s.cfg.Lineage.Show(from)}, nil
}

// PrepareLevel implements peerpb.PeerServer.
func (s *Server) PrepareLevel(_ context.Context, q *peerpb.PrepareLevelRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, peer.WireStatus(s.cfg.Identity.PrepareLevel(int(q.Level)))
}

// Probe implements peerpb.PeerServer.
func (s *Server) Probe(context.Context, *peerpb.Padding) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, nil
}

// Measure implements peerpb.PeerServer.
func (s *Server) Measure(ctx context.Context, q *peerpb.MeasureRequest) (*peerpb.MeasureReply, error) {
	ctx, end := s.whileWaiting(ctx)
	defer end()
	reply, err := s.cfg.Links.Answer(ctx, q)
	return reply, peer.WireStatus(err)
}

// Depart implements peerpb.PeerServer.
func (s *Server) Depart(ctx context.Context, _ *peerpb.Empty) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, peer.WireStatus(s.cfg.Registration.Depart(ctx))
}

// TakeOver implements peerpb.PeerServer.
func (s *Server) TakeOver(ctx context.Context, step *peerpb.TakeOverStep) (*peerpb.ReportReply, error) {
	var q failovervote.Request
	if err := json.Unmarshal(step.Request, &q); err != nil {
		return nil, peer.WireStatus(engine.ErrInvalid.Because("a step of a take-over cannot be read: %s", err))
	}
	reply, err := reportReply(s.cfg.Failover.Handle(ctx, q))
	return reply, peer.WireStatus(err)
}

// catalogueWaitMax bounds how long one call for the catalogue may wait.
const catalogueWaitMax = time.Minute

// Status implements peerpb.PeerServer.
func (s *Server) Status(_ context.Context, q *peerpb.StatusRequest) (*peerpb.StatusReply, error) {
	if len(q.Groups) > catalogue.GroupsMax {
		return nil, peer.WireStatus(engine.ErrTooLarge)
	}
	reply := &peerpb.StatusReply{}
	for i, id := range q.Groups {
		u, err := peercalls.GroupID(id)
		if err != nil {
			return nil, peer.WireStatus(err)
		}
		r := s.cfg.Replicas.Get(u)
		if r == nil {
			continue
		}
		if g := r.Live(); g != nil && i < len(q.LeaderApplied) {
			g.NoteLeaderApplied(engine.Position(q.LeaderApplied[i]))
		}
		b, err := json.Marshal(r.Report())
		if err != nil {
			return nil, peer.WireStatus(err)
		}
		reply.Replicas = append(reply.Replicas, &peerpb.Replica{Group: id, Json: b})
	}
	info := s.cfg.Survey.Self()
	info.Unseen, info.Leads = s.cfg.Gossip.Roster(s.cfg.Views.Get()).Unseen(), s.cfg.Followers.GroupsLed()
	info.Downtime = s.cfg.Downtime.Counts(time.Now())
	var err error
	reply.Node, err = json.Marshal(info)
	return reply, peer.WireStatus(err)
}

// Catalogue implements peerpb.PeerServer. While this node hears from the system group's leader,
// Catalogue waits for a newer catalogue. Without a leader it returns an error at once, because two
// new nodes could wait for each other for ever.
func (s *Server) Catalogue(ctx context.Context, q *peerpb.CatalogueRequest) (*peerpb.CatalogueReply, error) {
	wait := min(max(0, time.Duration(q.WaitNs)), catalogueWaitMax)
	if d, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(d)*19/20)
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	tick := time.NewTicker(s.cfg.Tick)
	defer tick.Stop()
	for {
		changed := s.cfg.Views.Changed()
		v := s.cfg.Views.Get()
		if v.NewerThan(q.Incarnation, q.Number) {
			b, err := json.Marshal(v.State)
			return &peerpb.CatalogueReply{Incarnation: v.Incarnation, Number: v.State.Number, State: b}, peer.WireStatus(err)
		}
		if !s.cfg.Replicas.SystemIsLive() {
			return nil, peer.WireStatus(engine.ErrNoQuorum.Because("this node does not hear from the system group's leader: ask another"))
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-timer.C:
			return &peerpb.CatalogueReply{}, nil
		case <-ctx.Done():
			return nil, peer.WireStatus(engine.ErrDeadline)
		case <-s.cfg.Running.Done():
			return nil, peer.WireStatus(engine.ErrStopped)
		}
	}
}

// Member implements peerpb.PeerServer.
func (s *Server) Member(ctx context.Context, q *peerpb.MemberRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		if q.Op > uint32(engine.Remove) {
			return engine.ErrInvalid.Because("unknown membership step %d", q.Op)
		}
		return mover.ApplyChange(ctx, g, q)
	})
}

// Greet implements peerpb.PeerServer.
func (s *Server) Greet(ctx context.Context, g *peerpb.Greeting) (own *peerpb.Greeting, err error) {
	from, err := callerOf(ctx)
	if err == nil {
		own, err = s.cfg.RollCall.Answer(from, g)
	}
	return own, peer.WireStatus(err)
}
