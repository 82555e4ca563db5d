package framework

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	grpcpeer "google.golang.org/grpc/peer"
)

// peerService answers other nodes. It uses only this node's own replicas, so a forwarded
// request is never forwarded again.
type peerService struct {
	peerpb.UnimplementedPeerServer
	nodeEnv
	// serving ends when every replica has been closed. Until then, answers to accepted
	// requests still go out.
	serving context.Context

	replicas         *replicaSet
	survey           *survey
	followers        *followers
	router           *router
	registration     *registration
	coordinator      *coordinator
	depot            *depot
	successor        *successor
	restoreCatalogue func(context.Context, io.Reader, service.RestoreOptions) (service.SnapshotReport, error)
}

// catalogueWaitMax bounds how long one call for the catalogue may wait.
const catalogueWaitMax = time.Minute

// group finds this node's running replica of a group.
func (s *peerService) group(id []byte) (*replica.Group, error) {
	u, err := others.GroupID(id)
	if err != nil {
		return nil, err
	}
	r := s.replicas.get(u)
	if r == nil {
		return nil, engine.ErrNoSuchGroup.Because("node %q has no replica of group %s", s.cfg.Name, u)
	}
	return r.running()
}

// with runs a call on this node's replica of a group, and encodes its error for the caller.
func (s *peerService) with(group []byte, call func(*replica.Group) error) error {
	g, err := s.group(group)
	if err == nil {
		err = call(g)
	}
	return peer.WireStatus(err)
}

// replyWith is peerService.with for a call that has a reply. gRPC ignores the reply if there is an error.
func replyWith[R any](s *peerService, group []byte, call func(*replica.Group) (R, error)) (reply R, err error) {
	g, err := s.group(group)
	if err == nil {
		reply, err = call(g)
	}
	return reply, peer.WireStatus(err)
}

// reportReply encodes the report of an operation, unless that has failed.
func reportReply(report any, err error) (*peerpb.ReportReply, error) {
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(report)
	return &peerpb.ReportReply{Report: b}, err
}

// Session implements peerpb.PeerServer.
func (s *peerService) Session(ctx context.Context, q *peerpb.SessionRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		if len(q.Id) != len(service.SessionID{}) {
			return engine.ErrInvalid.Because("a session id has 16 bytes, not %d", len(q.Id))
		}
		id, owner := service.SessionID(q.Id), service.Owner(q.Owner)
		if q.Close {
			return g.CloseSessionAs(ctx, id, owner)
		}
		return g.OpenSession(ctx, id, service.SessionOptions{Ordered: q.Ordered, Owner: owner, Timeout: time.Duration(q.TimeoutNs), Name: string(q.Name)})
	})
}

// WaitIndex implements peerpb.PeerServer.
func (s *peerService) WaitIndex(ctx context.Context, q *peerpb.WaitRequest) (*peerpb.WaitReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.WaitReply, error) {
		ctx, end := s.whileWaiting(ctx)
		defer end()
		now, err := g.WaitAfter(ctx, service.Token{Number: q.After})
		return &peerpb.WaitReply{Number: now.Number}, err
	})
}

// whileWaiting returns the context for a wait. It ends with this node, and a little before the caller's
// deadline, so that the caller gets the state reached so far instead of an error.
func (s *peerService) whileWaiting(ctx context.Context) (_ context.Context, end func()) {
	var cancel context.CancelFunc
	if d, ok := ctx.Deadline(); ok {
		ctx, cancel = context.WithDeadline(ctx, d.Add(-time.Until(d)/20))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	stop := context.AfterFunc(s.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}

// Status implements peerpb.PeerServer.
func (s *peerService) Status(_ context.Context, q *peerpb.StatusRequest) (*peerpb.StatusReply, error) {
	if len(q.Groups) > catalogue.GroupsMax {
		return nil, peer.WireStatus(engine.ErrTooLarge)
	}
	reply := &peerpb.StatusReply{}
	for i, id := range q.Groups {
		u, err := others.GroupID(id)
		if err != nil {
			return nil, peer.WireStatus(err)
		}
		r := s.replicas.get(u)
		if r == nil {
			continue
		}
		if g := r.live.Load(); g != nil && i < len(q.LeaderApplied) {
			g.NoteLeaderApplied(engine.Position(q.LeaderApplied[i]))
		}
		b, err := json.Marshal(r.Report())
		if err != nil {
			return nil, peer.WireStatus(err)
		}
		reply.Replicas = append(reply.Replicas, &peerpb.Replica{Group: id, Json: b})
	}
	info := s.survey.self()
	info.Unseen, info.Leads = s.gossip.Roster(s.views.Get()).Unseen(), int(s.followers.leads.Load())
	info.Downtime = s.survey.downtime.Counts(time.Now())
	var err error
	reply.Node, err = json.Marshal(info)
	return reply, peer.WireStatus(err)
}

// Catalogue implements peerpb.PeerServer. While this node hears from the system group's leader,
// Catalogue waits for a newer catalogue. Without a leader it returns an error at once, because two
// new nodes could wait for each other for ever.
func (s *peerService) Catalogue(ctx context.Context, q *peerpb.CatalogueRequest) (*peerpb.CatalogueReply, error) {
	wait := min(max(0, time.Duration(q.WaitNs)), catalogueWaitMax)
	if d, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(d)*19/20)
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	tick := time.NewTicker(s.cfg.Tick)
	defer tick.Stop()
	for {
		changed := s.views.Changed()
		v := s.views.Get()
		if v.NewerThan(q.Incarnation, q.Number) {
			b, err := json.Marshal(v.State)
			return &peerpb.CatalogueReply{Incarnation: v.Incarnation, Number: v.State.Number, State: b}, peer.WireStatus(err)
		}
		if !s.replicas.systemIsLive() {
			return nil, peer.WireStatus(engine.ErrNoQuorum.Because("this node does not hear from the system group's leader: ask another"))
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-timer.C:
			return &peerpb.CatalogueReply{}, nil
		case <-ctx.Done():
			return nil, peer.WireStatus(engine.ErrDeadline)
		case <-s.ctx.Done():
			return nil, peer.WireStatus(engine.ErrStopped)
		}
	}
}

// Member implements peerpb.PeerServer.
func (s *peerService) Member(ctx context.Context, q *peerpb.MemberRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		if q.Op > uint32(engine.Remove) {
			return engine.ErrInvalid.Because("unknown membership step %d", q.Op)
		}
		return changeHere(ctx, g, q)
	})
}

// Resolve implements peerpb.PeerServer.
func (s *peerService) Resolve(ctx context.Context, q *peerpb.ResolveRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		r := service.Resolution{At: q.At, Skip: q.Skip, Upgrade: q.Upgrade, AcceptLoss: q.AcceptLoss, RefuseDowngrade: q.RefuseDowngrade}
		return s.coordinator.resolve(ctx, engine.UUID(q.Group), g, r, q.DropFields)
	})
}

// Stage implements peerpb.PeerServer: the caller has a backup, which this node fetches.
func (s *peerService) Stage(ctx context.Context, q *peerpb.StageRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		hash, err := wireHash(q.Hash)
		if err != nil {
			return err
		}
		from, err := callerOf(ctx)
		if err != nil {
			return err
		}
		stage := g.StagePayload
		if q.Machine != "" {
			if err := s.admitOnMember(ctx, engine.UUID(q.Group), q.Machine); err != nil {
				return err
			}
			stage = g.StageReverted
		}
		r, err := s.others.FetchPayload(ctx, engine.UUID(q.Group), from, hash)
		if err != nil {
			return err
		}
		defer r.Close()
		return stage(ctx, hash, r)
	})
}

// callerOf returns the node that made the call.
func callerOf(ctx context.Context) (engine.NodeID, error) {
	p, ok := grpcpeer.FromContext(ctx)
	if !ok {
		return "", errors.New("the call has no peer information")
	}
	who, ok := p.AuthInfo.(peer.Identity)
	if !ok {
		return "", errors.New("the caller has not identified itself")
	}
	return who.From, nil
}

func wireHash(b []byte) (h [32]byte, err error) {
	if len(b) != len(h) {
		return h, engine.ErrInvalid.Because("a hash of %d bytes", len(b))
	}
	return [32]byte(b), nil
}

// Greet implements peerpb.PeerServer.
func (s *peerService) Greet(ctx context.Context, g *peerpb.Greeting) (own *peerpb.Greeting, err error) {
	from, err := callerOf(ctx)
	if err == nil {
		own, err = s.rollCall.Answer(from, g)
	}
	return own, peer.WireStatus(err)
}
