package framework

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
)

// expectTimeoutMin is what members get at least to start the new version.
const expectTimeoutMin = 10 * time.Second

// expectUpgrade lets all members start a version that has passed its trials, while commands still go on. That is less work
// than the trials, whose time it gets. A member that fails, or has an earlier release, starts the version in the pause.
func (co *coordinator) expectUpgrade(ctx context.Context, id engine.UUID, g *replica.Group, t replica.Trial, trials time.Duration) {
	if !t.MayTakeOver(g) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(trials, expectTimeoutMin))
	defer cancel()
	var own sync.WaitGroup
	defer own.Wait()
	own.Go(func() { g.ExpectUpgrade(ctx, t.Machine) })
	q := &peerpb.MachineRequest{Group: id[:], Machine: t.Machine}
	co.everyMember(ctx, id, g.EngineStatus().Membership, func(m engine.NodeID) error {
		_, err := others.Call(ctx, co.others, m, (*peer.Peer).ExpectUpgrade, q)
		return err
	})
}

// ExpectUpgrade implements peerpb.PeerServer.
func (s *peerService) ExpectUpgrade(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.MachineReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.MachineReply, error) {
		if err := s.depot.admit(ctx, engine.UUID(q.Group), q.Machine); err != nil {
			return nil, err
		}
		g.ExpectUpgrade(ctx, q.Machine)
		return &peerpb.MachineReply{}, nil
	})
}
