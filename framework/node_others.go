package framework

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// others is the part of a node that makes short calls to other nodes, and remembers the statuses that
// they have answered with.
type others struct {
	nodeEnv
	peers  *peer.Pool
	gossip *gossip
	polled *polled
}

// askNextAfter is how long a node may take to answer before the next node is asked too.
const askNextAfter = 250 * time.Millisecond

// answerWithin is the timeout for a short call to a node. A node that gossip counts as
// gone gets just enough time to show that it is back.
func (o *others) answerWithin(id engine.NodeID) time.Duration {
	if o.gossip.gone(id) {
		return min(askNextAfter, o.cfg.CallTimeout)
	}
	return o.cfg.CallTimeout
}

// askStatus gets the status of a node's replicas of some groups, and stores it in
// the field "polled".
func (o *others) askStatus(ctx context.Context, node engine.NodeID, groups []engine.UUID) (map[engine.UUID]health.Report, error) {
	p, err := o.peers.Get(node)
	if err != nil {
		return nil, err
	}
	q := &peerpb.StatusRequest{}
	for _, g := range groups {
		q.Groups = append(q.Groups, g[:])
	}
	asked := o.cfg.Now()
	reply, err := p.Status(ctx, q)
	answered := o.cfg.Now()
	if err != nil {
		return nil, peer.CallError(node, err, false, false)
	}
	var info service.NodeInfo
	if err := json.Unmarshal(reply.Node, &info); err != nil || info.ID != node {
		return nil, engine.ErrInternal.Because("node %s answered with a status that is not its own", node)
	}
	out := map[engine.UUID]health.Report{}
	for _, r := range reply.Replicas {
		id, err := wireUUID(r.Group)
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
	o.polled.put(info, out)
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

// askReplica fetches the status of a group's replica on another node. It implements
// GroupConfig.AskPeer.
func (o *others) askReplica(ctx context.Context, group engine.UUID, node engine.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, o.cfg.CallTimeout)
	defer cancel()
	_, _ = o.askStatus(ctx, node, []engine.UUID{group}) // without an answer, the last status is used until it expires
}

// replicaState returns the status of another node's replica, or ErrStopped if it has no state.
func (o *others) replicaState(ctx context.Context, id engine.NodeID, group engine.UUID) (service.ReplicaStatus, error) {
	reports, err := o.askStatus(ctx, id, []engine.UUID{group})
	s := reports[group].Status
	if err == nil && (s.History == (engine.UUID{}) || s.Role == engine.RoleStopped.String() || s.Machine.State == "starting" || s.Machine.Aside) {
		err = engine.ErrStopped.Because("no replica runs on node %s", id)
	}
	return s, err
}

// clientAddr is the address at which a node serves clients, "" if unknown.
func (o *others) clientAddr(id engine.NodeID) string {
	if id == o.cfg.ID {
		return o.cfg.ClientAddr
	}
	for _, m := range o.gossip.members() {
		if m.ID == id && m.ClientAddr != "" {
			return m.ClientAddr
		}
	}
	return o.polled.node(id).ClientAddr
}

// fetcher returns the function for GroupConfig.FetchPayload.
func (o *others) fetcher(group engine.UUID) func(context.Context, engine.NodeID, [32]byte) (io.ReadCloser, error) {
	return func(ctx context.Context, from engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
		return o.fetchPayload(ctx, group, from, hash)
	}
}

// fetchPayload opens a payload that is staged on another node. The caller must check the
// hash of what it reads.
func (o *others) fetchPayload(ctx context.Context, group engine.UUID, from engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
	p, err := o.peers.Get(from)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := p.Bulk.Payload(ctx, &peerpb.PayloadRequest{Group: group[:], Hash: hash[:]})
	if err != nil {
		cancel()
		return nil, peer.CallError(from, err, false, false)
	}
	return &payloadFetch{
		ChunkReader: peer.ChunkReader{Next: func() (*peerpb.Chunk, error) {
			c, err := stream.Recv()
			if err != nil && !peer.IsEnd(err) {
				err = peer.CallError(from, err, false, false)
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
