package peercalls

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"google.golang.org/grpc"
)

// Nodes makes short calls to other nodes. Its fields never change, and it is safe for concurrent use.
type Nodes struct {
	Peers  *peer.Pool
	Gossip *gossip.Listener
	Heard  *Heard
	// Now and CallTimeout are those of framework.NodeConfig.
	Now         func() time.Time
	CallTimeout time.Duration
	// Learn gets each status of another node, with the time of the question by the monotonic clock. It may be nil.
	Learn func(info *service.NodeInfo, asked time.Time)
}

// Call makes a call that may be repeated, so that no failure of the connection means "may have happened".
// The method is one of peerpb.PeerClient, such as (*peer.Peer).Stage.
func Call[Q, R any](ctx context.Context, o *Nodes, id engine.NodeID, method func(*peer.Peer, context.Context, Q, ...grpc.CallOption) (R, error), q Q) (r R, err error) {
	p, err := o.Peers.Get(id)
	if err != nil {
		return r, err
	}
	r, err = method(p, ctx, q)
	return r, p.CallError(err, false, false)
}

// Await runs a call that may wait for long. It cuts the call short when gossip counts the node as gone, and
// then says that the node cannot be reached.
func (o *Nodes) Await(ctx context.Context, id engine.NodeID, call func(context.Context, *peer.Peer) error) error {
	p, err := o.Peers.Get(id)
	if err != nil {
		return err
	}
	waiting, end := peer.WaitUnless(ctx, func() bool { return o.Gossip.Gone(id) })
	defer end()
	if err = call(waiting, p); err != nil && errors.Is(context.Cause(waiting), peer.ErrStale) {
		return peer.Unreachable(p.Name(), "gossip counts it as gone")
	}
	return err
}

// AskNextAfter is how long a node may take to answer before the next node is asked too.
const AskNextAfter = 250 * time.Millisecond

// AskBriefly is AskStatus with the timeout for a short call. A node that gossip counts as gone gets just
// enough time to show that it is back.
func (o *Nodes) AskBriefly(ctx context.Context, node engine.NodeID, groups []engine.UUID) (map[engine.UUID]health.Report, error) {
	return o.askBriefly(ctx, node, statusRequest(groups))
}

// AskFollowers is AskBriefly for groups that this node leads. It tells the other node how far each leader has applied its log.
func (o *Nodes) AskFollowers(ctx context.Context, node engine.NodeID, groups []engine.UUID, applied map[engine.UUID]engine.Position) error {
	q := statusRequest(groups)
	for _, g := range groups {
		q.LeaderApplied = append(q.LeaderApplied, uint64(applied[g]))
	}
	_, err := o.askBriefly(ctx, node, q)
	return err
}

func (o *Nodes) askBriefly(ctx context.Context, node engine.NodeID, q *peerpb.StatusRequest) (map[engine.UUID]health.Report, error) {
	within := o.CallTimeout
	if o.Gossip.Gone(node) {
		within = min(AskNextAfter, within)
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return o.askStatus(ctx, node, q)
}

// AskStatus gets the status of a node's replicas of some groups, and stores it in
// Heard.
func (o *Nodes) AskStatus(ctx context.Context, node engine.NodeID, groups []engine.UUID) (map[engine.UUID]health.Report, error) {
	return o.askStatus(ctx, node, statusRequest(groups))
}

func statusRequest(groups []engine.UUID) *peerpb.StatusRequest {
	q := &peerpb.StatusRequest{}
	for _, g := range groups {
		q.Groups = append(q.Groups, g[:])
	}
	return q
}

func (o *Nodes) askStatus(ctx context.Context, node engine.NodeID, q *peerpb.StatusRequest) (map[engine.UUID]health.Report, error) {
	asked, began := o.Now(), time.Now()
	reply, err := Call(ctx, o, node, (*peer.Peer).Status, q)
	answered := o.Now()
	if err != nil {
		return nil, err
	}
	var info service.NodeInfo
	if err := json.Unmarshal(reply.Node, &info); err != nil || info.ID != node {
		return nil, engine.ErrInternal.Because("node %s answered with a status that is not its own", node)
	}
	out := map[engine.UUID]health.Report{}
	for _, r := range reply.Replicas {
		id, err := GroupID(r.Group)
		if err != nil {
			return nil, err
		}
		var rep health.Report
		if err := json.Unmarshal(r.Json, &rep); err != nil {
			return nil, engine.ErrInternal.Because("node %s answered with a status that cannot be read: %s", node, err)
		}
		rep.Status.Node, rep.Status.Reachable = node, true
		rep.Status.ClockAhead = clockAhead(rep.Status.Clock, asked, answered)
		out[id] = rep
	}
	info.Self = false
	if o.Learn != nil { // first, so that nobody sees that a replica is fit before it sees that its node is on probation
		o.Learn(&info, began)
	}
	o.Heard.put(info, out)
	return out, nil
}

// clockAhead is how far another node's clock is ahead of this node's clock. It is nil if
// the call took too long for an estimate.
func clockAhead(theirs, asked, answered time.Time) *time.Duration {
	took := answered.Sub(asked)
	if theirs.IsZero() || took < 0 || took > replica.ClockBound/2 {
		return nil
	}
	ahead := theirs.Sub(asked.Add(took / 2))
	return &ahead
}

// AskReplica fetches the status of a group's replica on another node. It implements
// GroupConfig.AskPeer.
func (o *Nodes) AskReplica(ctx context.Context, group engine.UUID, node engine.NodeID) {
	o.FreshReplica(ctx, group, node) // without an answer, the last status is used until it expires
}

// FreshReplica is like AskReplica, and returns the answer. It implements GroupConfig.FreshPeerState.
func (o *Nodes) FreshReplica(ctx context.Context, group engine.UUID, node engine.NodeID) (service.ReplicaStatus, bool) {
	ctx, cancel := context.WithTimeout(ctx, o.CallTimeout)
	defer cancel()
	reports, _ := o.AskStatus(ctx, node, []engine.UUID{group})
	r, ok := reports[group]
	return r.Status, ok
}

// ReplicaState returns the status of another node's replica, or ErrStopped if it has no state.
func (o *Nodes) ReplicaState(ctx context.Context, id engine.NodeID, group engine.UUID) (service.ReplicaStatus, error) {
	reports, err := o.AskStatus(ctx, id, []engine.UUID{group})
	s := reports[group].Status
	if err == nil && (s.History == (engine.UUID{}) || s.Role == engine.RoleStopped.String() || s.Machine.State == "starting" || s.Machine.Aside) {
		err = engine.ErrStopped.Because("no replica runs on node %s", id)
	}
	return s, err
}

// FetchPayload opens a payload that is staged on another node. The caller must check the
// hash of what it reads.
func (o *Nodes) FetchPayload(ctx context.Context, group engine.UUID, from engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
	p, err := o.Peers.Get(from)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := p.Bulk.Payload(ctx, &peerpb.PayloadRequest{Group: group[:], Hash: hash[:]})
	if err != nil {
		cancel()
		return nil, p.CallError(err, false, false)
	}
	return &payloadFetch{
		ChunkReader: peer.ChunkReader{Next: func() (*peerpb.Chunk, error) {
			c, err := stream.Recv()
			if err != nil && !peer.IsEnd(err) {
				err = p.CallError(err, false, false)
			}
			return c, err
		}},
		cancel: cancel,
	}, nil
}

type payloadFetch struct {
	peer.ChunkReader
	cancel context.CancelFunc
}

func (f *payloadFetch) Close() error {
	f.cancel()
	return nil
}

// TakeState replaces the state of this node's replica of a group by that of another node's.
func (o *Nodes) TakeState(ctx context.Context, g *replica.Group, group engine.UUID, from engine.NodeID) error {
	p, err := o.Peers.Get(from)
	if err != nil {
		return err
	}
	return g.TakeState(ctx, func(ctx context.Context, w io.Writer) error {
		_, err := p.FetchBackup(ctx, &peerpb.BackupRequest{Group: group[:], State: true}, &peer.ArchiveWriter{W: w})
		return err
	})
}

// SendState implements GroupConfig.SendState.
func (o *Nodes) SendState(ctx context.Context, group engine.UUID, to engine.NodeID) error {
	p, err := o.Peers.Get(to)
	if err != nil {
		return err
	}
	_, err = p.Bulk.TakeState(ctx, &peerpb.TakeStateRequest{Group: group[:]})
	return p.CallError(err, false, false)
}

// Borrow implements GroupConfig.Borrow.
func (o *Nodes) Borrow(ctx context.Context, group engine.UUID, from engine.NodeID, q replica.LoanRequest, w io.Writer) (loan replica.Loan, err error) {
	p, err := o.Peers.Get(from)
	if err == nil {
		err = p.FetchLoan(ctx, &peerpb.LendRequest{Group: group[:], After: uint64(q.After), Now: uint64(q.Now), Handover: q.Handover}, w, &loan)
	}
	return loan, err
}

// GroupID decodes the id of a group in a message.
func GroupID(b []byte) (u engine.UUID, err error) {
	if len(b) != len(u) {
		return u, engine.ErrInvalid.Because("a group id has 16 bytes, not %d", len(b))
	}
	return engine.UUID(b), nil
}
