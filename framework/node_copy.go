package framework

import (
	"context"
	"maps"
	"net"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/streamnet"
	"github.com/diarchy/diarchy/internal/level"
)

// This file connects package lineage, which notices a copy of the data directory, to the node. A replica asks it
// before it opens, and closes when it says so (node_reopen.go).

// vettedStreams are Streams whose handshakes can carry stamps. Over any others, only the calls of Witness do.
type vettedStreams interface {
	SetVetter(streamnet.Vetter)
	Break(dead func(engine.NodeID, net.Addr) bool)
}

// newLineage returns the keeper of a node's past. It uses the replicas only once it runs.
func newLineage(env nodeEnv, replicas *replicaSet) *lineage.Keeper {
	return lineage.New(lineage.Config{
		Tick: env.cfg.Tick, Now: env.cfg.Now, Log: env.log, Save: env.dir.WriteLineage, End: env.cfg.Fail, Volatile: env.dir.Volatile,
		Active:   func() bool { return env.identity.level() >= level.Lineage },
		Progress: replicas.progress, Witnesses: replicas.witnesses,
		NameOf: func(id engine.NodeID) string { return env.views.Get().NodeName(id) },
		Gone: func(id engine.NodeID) bool {
			v := env.views.Get()
			return v.Formed() && v.Nodes[id] == nil && !v.State.HasExpired(id)
		},
		Tell: func(ctx context.Context, to engine.NodeID, stamp []byte) ([]byte, error) {
			ctx, cancel := context.WithTimeout(ctx, env.cfg.CallTimeout)
			defer cancel()
			answer, err := others.Call(ctx, env.others, to, (*peer.Peer).Witness, &peerpb.Stamp{Data: stamp})
			return answer.GetData(), err
		},
		Disconnect: func() {
			if s, ok := env.cfg.Streams.(vettedStreams); ok {
				s.Break(func(engine.NodeID, net.Addr) bool { return true })
			}
		},
	})
}

// openLineage returns an error if the node must not start.
func (n *Node) openLineage() error {
	stored, err := n.dir.ReadLineage()
	if err == nil {
		err = n.lineage.Open(stored)
	}
	if s, ok := n.cfg.Streams.(vettedStreams); ok && err == nil {
		s.SetVetter(n.lineage)
	}
	return err
}

// runLineage runs the keeper. The function that it returns ends it, and waits for a disk that hangs no longer than a replica does.
func (n *Node) runLineage() (stop func(context.Context)) {
	running, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.lineage.Run(running)
	}()
	return func(ctx context.Context) {
		cancel()
		replica.AwaitEnd(ctx, done)
	}
}

// progress is lineage.Config.Progress.
func (rs *replicaSet) progress() (sum uint64) {
	for _, r := range rs.all().byID {
		if g := r.live.Load(); g != nil {
			s := g.EngineStatus()
			sum += uint64(s.Term) + uint64(s.Last)
		}
	}
	return sum
}

// witnesses returns the running nodes with which this one may form a quorum, and those of the system group.
func (rs *replicaSet) witnesses() []engine.NodeID {
	nodes := map[engine.NodeID]bool{}
	add := func(placed []engine.NodeID) {
		for _, id := range placed {
			nodes[id] = true
		}
	}
	if system := rs.views.Get().ByID[rs.identity.systemID()]; system != nil {
		add(system.Placed)
	}
	for g := range rs.groups {
		add(g.Placed)
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(nodes)), func(id engine.NodeID) bool { return id == rs.cfg.ID || rs.gossip.Gone(id) })
}

// Witness implements peerpb.PeerServer.
func (s *peerService) Witness(ctx context.Context, theirs *peerpb.Stamp) (*peerpb.Stamp, error) {
	from, err := callerOf(ctx)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	_ = s.lineage.Check(from, theirs.Data) // the caller finds the same in the answer
	return &peerpb.Stamp{Data: s.lineage.Show(from)}, nil
}

// settleCopy tells a node that was found to be a copy what an operator has done to its replicas. The view must be the
// present catalogue, and the replicas that it does not place here must have been stopped.
func (rc *reconciler) settleCopy(v *view.View) {
	places := lineage.Places{Groups: slices.Collect(rc.replicas.IDs())}
	for _, g := range v.ByID {
		if m := g.Move; slices.Contains(g.Placed, rc.cfg.ID) {
			places.Groups = append(places.Groups, g.ID)
		} else if m != nil && m.InPlace() && m.To == rc.cfg.ID {
			places.Replacing = true
		}
	}
	if err := rc.lineage.Settle(places); err != nil {
		rc.log.Error("it could not be stored that a replica of this copy was replaced", "err", err)
	}
}
