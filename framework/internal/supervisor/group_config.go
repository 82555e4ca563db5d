package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/protocol/owners"
	"github.com/diarchy/diarchy/storage"
)

func (r *Replica) config(record datadir.Record, fsys storage.FS, dir string) (replica.GroupConfig, error) {
	info := record.Group
	driver, ok := r.cfg.Engines[info.Engine]
	if !ok {
		return replica.GroupConfig{}, fmt.Errorf("%s %q; the replica's data is kept", health.NoEngine, info.Engine)
	}
	machine, err := r.machine(info)
	if err != nil {
		return replica.GroupConfig{}, fmt.Errorf("machine %s: %w", info.Machine, err)
	}
	era := r.switcher.Era(&record, info.Era, info.EngineSettings(), driver)
	id, shortages, mayGrow, snapshotFits := r.GroupID, r.cfg.Room.Shortages, r.mayGrow, r.snapshotFits
	borrow := func(ctx context.Context, from engine.NodeID, q replica.LoanRequest, w io.Writer) (replica.Loan, error) {
		return r.cfg.Others.Borrow(ctx, id, from, q, w)
	}
	if info.System { // it is small, and the operator needs it to end a shortage
		shortages, mayGrow, snapshotFits, borrow = nil, nil, nil, nil
	}
	return replica.GroupConfig{
		Cluster: r.cfg.Identity.Cluster(), Durability: info.Durability, Gone: r.cfg.Gossip.Gone, Disk: r.cfg.Room.DiskStatus, Shortages: shortages, MayGrow: mayGrow, SnapshotFits: snapshotFits,
		Identity: engine.GroupIdentity{ID: id, Incarnation: info.Incarnation, Name: info.Name},
		Self:     r.cfg.ID, FS: fsys, Dir: dir, Bootstrap: era.Bootstrap, RestoreFirst: info.RestoreFirst, Recreated: info.Recreated,
		CreatedLevel: info.Level, NodeLevel: r.cfg.Identity.Level(), ClusterLevel: func() int { return r.cfg.Views.Get().State.FeatureLevel() },
		Engine: driver, Era: info.Era, EraMayEnd: era.MayEnd || info.Switch != nil, OutsideEra: era.Outside, EngineOptions: info.Options,
		NoTransfer: era.NoTransfer, MembersFrozen: func() bool { return r.Info().Switch != nil },
		Machine: machine, MachineName: info.OriginalMachine(), Limits: info.OriginalLimits(), FirstQuota: info.OriginalQuota(), Streams: r.cfg.Streams,
		Heartbeat: r.cfg.Heartbeat, Election: r.cfg.Election, Snapshots: r.cfg.Snapshots, Queues: r.cfg.Queues, Neighbours: r.neighbours, TempBudget: r.cfg.Room.Temp,
		MachineBudget: r.cfg.Room.Machines,
		StallAfter:    r.cfg.StallAfter, MachineStallAfter: r.cfg.MachineStallAfter, DiskFaults: r.cfg.DiskFaults, SharedLog: r.cfg.SharedLog, Now: r.cfg.Now,
		ClusterTime: func(now time.Time) (time.Time, bool) {
			now, ok := r.cfg.RollCall.ClusterTime(now, cmp.Or(r.Live(), r.closing.Load()))
			return now, ok && r.cfg.RollCall.Witness(id, info.Incarnation) == "" && !r.isOut()
		},
		Machines:   func(name string) (fsm.Factory, error) { return r.cfg.Machines(info.Name, name) },
		PeerState:  func(peer engine.NodeID) (service.ReplicaStatus, bool) { return r.cfg.Others.Heard.Replica(id, peer) },
		MayLead:    r.mayLead,
		LeaderRank: r.leaderRank,
		ShortLog:   func() bool { return r.cfg.Views.Get().Crowded[info.Name] },
		SkipsCrashes: func() bool {
			if g := r.cfg.Views.Get().ByID[id]; g != nil {
				return g.OnCrash == service.Skip
			}
			return r.Info().OnCrash == service.Skip
		},
		AskPeer: func(ctx context.Context, peer engine.NodeID) {
			r.cfg.Others.AskReplica(ctx, id, peer)
			r.cfg.Room.Publish()
		},
		FreshPeerState: func(ctx context.Context, peer engine.NodeID) (service.ReplicaStatus, bool) {
			return r.cfg.Others.FreshReplica(ctx, id, peer)
		},
		DescribeOwner: func(o service.Owner) string { return owners.Describe(o, r.cfg.Views.Get().State.Access) },
		NameOf:        func(node engine.NodeID) string { return r.cfg.Views.Get().State.NameOf(node) },
		FetchPayload: func(ctx context.Context, from engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
			return r.cfg.Others.FetchPayload(ctx, id, from, hash)
		},
		SendState:     func(ctx context.Context, to engine.NodeID) error { return r.cfg.Others.SendState(ctx, id, to) },
		SnapshotBytes: func() int64 { return r.cfg.Dir.SizeOf(id).LargestSnapshot },
		Borrow:        borrow, Logger: r.cfg.Log,
	}, nil
}

// machine returns the factory for the machine that a group was created with. The factory
// looks the machine up at each start. If this node does not have the machine, the
// replica still stores entries and votes, and the machine starts once it has been
// configured.
func (h *shared) machine(info service.GroupInfo) (fsm.Factory, error) {
	if !info.System {
		name := info.OriginalMachine()
		if name == catalogue.MachineName {
			return nil, errors.New("it is reserved for the system group")
		}
		return func(ctx context.Context) (fsm.Machine, error) {
			factory, err := h.cfg.Machines(info.Name, name)
			if err != nil {
				return nil, err
			}
			return factory(ctx)
		}, nil
	}
	incarnation := info.Incarnation
	return func(context.Context) (fsm.Machine, error) {
		return catalogue.New(func(s *catalogue.State) { h.cfg.Views.OfferApplied(incarnation, s) }), nil
	}, nil
}

// isOut reports whether this node knows that a failover has left it behind. Each request asks that.
func (r *Replica) isOut() bool {
	s := r.cfg.Views.Get().State
	return len(s.Out) > 0 && s.SiteOf(r.cfg.ID) == catalogue.Out
}
