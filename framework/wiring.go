package framework

import (
	"context"
	"net"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/builds"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/engineswitch"
	"github.com/diarchy/diarchy/framework/internal/failover"
	"github.com/diarchy/diarchy/framework/internal/followers"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/inbound"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/monitor"
	"github.com/diarchy/diarchy/framework/internal/mover"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/reconciler"
	"github.com/diarchy/diarchy/framework/internal/registration"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/rollcall"
	"github.com/diarchy/diarchy/framework/internal/rollout"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/suspender"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// This file connects the parts of a node. It opens no file and starts nothing.

// newNode returns a node with all its parts. ctx must end when the node begins to close.
func newNode(ctx context.Context, c *NodeConfig) *Node {
	n := &Node{
		cfg: c, log: c.Logger.With("node", c.Name), ctx: ctx, changed: notify.New(), views: view.NewLatest(),
		replicas: supervisor.New(), creating: make(chan struct{}, 1),
	}
	n.connectLocalState()
	n.connectRouting()
	n.connectControllers()
	c.Machines = n.builds.Machines(c.Machines)
	n.configureSupervisor()
	return n
}

// connectLocalState creates the parts that know the node itself and its network.
func (n *Node) connectLocalState() {
	c := n.cfg
	limits := replica.GroupConfig{Queues: c.Queues}
	limits.WithDefaults()
	peers := peer.NewPool(c.Streams, peer.Limits{Ops: limits.Queues.Proposals, Bytes: limits.Queues.ProposalBytes})
	peers.NameOf = n.nodeName

	n.dir = datadir.At(c.FS, c.DataDir, n.log)
	if c.DataDir == "" {
		n.dir = datadir.InMemory(n.log)
	}
	n.identity = identity.New(identity.Config{
		ID: c.ID, Name: c.Name, SystemEngine: c.SystemEngine, SystemOptions: c.SystemOptions, Dir: n.dir, Changed: n.changed, Log: n.log,
	})
	n.sharedLog = datadir.NewSharedLog(n.dir, datadir.SharedLogConfig{
		Engines: c.Engines, DiskFaults: c.DiskFaults, Allowed: func() bool { return n.identity.Level() >= level.SharedLog },
	})
	n.gossip = gossip.New(gossip.Config{ID: c.ID, Version: c.Version, Members: c.Members, MembersChanged: c.MembersChanged, Strangers: c.Strangers, Missing: c.Missing, AwaitsSources: c.AwaitsSources})
	n.peerCalls = &peercalls.Nodes{Peers: peers, Gossip: n.gossip, Heard: peercalls.NewHeard(), Now: c.Now, CallTimeout: c.CallTimeout}
	n.resources = resources.New(resources.Config{
		ID: c.ID, Name: c.Name, Memory: c.Memory, DiskFaults: c.DiskFaults, StallAfter: c.StallAfter,
		Dir: n.dir, Replicas: n.replicas, Others: n.peerCalls.Heard.Shortages, Log: n.log,
	})
	n.rollCall = rollcall.New(rollcall.Config{
		ID: c.ID, Tick: c.Tick, Now: c.Now, Views: n.views, Gossip: n.gossip, Peers: peers,
		Cluster: n.identity.Cluster, Hosted: n.replicas.Groups, Changed: n.changed, Log: n.log,
	})
	n.lineage = lineage.New(n.lineageConfig())
	n.probation = probation.New(probation.Config{
		ID: c.ID, Tick: c.Tick, Now: c.Now, Views: n.views, Gossip: n.gossip, Led: n.replicas.Leaders,
	})
	n.peerCalls.Learn = n.probation.Learn
	n.links = links.New(links.Config{
		ID: c.ID, Views: n.views, Others: n.peerCalls, Log: n.log,
		Led: n.replicas.Leaders, GiveWay: n.replicas.YieldLeadership, Note: n.probation.NoteOwn,
	})
}

func (n *Node) nodeName(id engine.NodeID) string { return n.views.Get().NodeName(id) }

// vettedStreams are Streams whose handshakes can carry the stamps of package lineage. Over any others, only the calls of Witness do.
type vettedStreams interface {
	SetVetter(streamnet.Vetter)
	Break(dead func(engine.NodeID, net.Addr) bool)
}

func (n *Node) lineageConfig() lineage.Config {
	c := n.cfg
	return lineage.Config{
		Tick: c.Tick, Now: c.Now, Log: n.log, Save: n.dir.WriteLineage, End: c.Fail, Volatile: n.dir.Volatile,
		Active:   func() bool { return n.identity.Level() >= level.Lineage },
		Progress: n.replicas.Progress, Witnesses: n.replicas.Witnesses, NameOf: n.nodeName,
		Gone: func(id engine.NodeID) bool {
			v := n.views.Get()
			return v.Formed() && v.Nodes[id] == nil && !v.State.HasExpired(id)
		},
		Tell: func(ctx context.Context, to engine.NodeID, stamp []byte) ([]byte, error) {
			ctx, cancel := context.WithTimeout(ctx, c.CallTimeout)
			defer cancel()
			reply, err := peercalls.Call(ctx, n.peerCalls, to, (*peer.Peer).Witness, &peerpb.Stamp{Data: stamp})
			return reply.GetData(), err
		},
		Disconnect: func() {
			if s, ok := c.Streams.(vettedStreams); ok {
				s.Break(func(engine.NodeID, net.Addr) bool { return true })
			}
		},
	}
}

// connectRouting creates the parts that take requests to groups.
func (n *Node) connectRouting() {
	c := n.cfg
	n.survey = survey.New(survey.Config{
		ID: c.ID, Name: c.Name, Version: c.Version, PeerAddr: c.PeerAddr, ClientAddr: c.ClientAddr, GossipAddr: c.GossipAddr,
		ManualUpgrade: c.ManualUpgrade, Engines: c.Engines, Streams: c.Streams,
		OpenFiles: c.OpenFiles, Secrets: c.Secrets, SecondCluster: c.SecondCluster, NameProblems: c.NameProblems,
		Outdated: c.Outdated, RefusedGroups: c.RefusedGroups, DroppedLogLines: c.DroppedLogLines,
		Dir: n.dir, Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls, Room: n.resources, RollCall: n.rollCall,
		Lineage: n.lineage, Probation: n.probation, Links: n.links, Replicas: n.replicas, SharedLog: n.sharedLog, Running: n.ctx,
	})
	n.router = router.New(router.Config{
		ID: c.ID, ClientAddr: c.ClientAddr, Tick: c.Tick, CallTimeout: c.CallTimeout, LeaderWait: c.LeaderWait,
		Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls, Replicas: n.replicas, Survey: n.survey,
		Running: n.ctx, Changed: n.changed,
	})
	n.peerCalls.Peers.Leads = n.router.CurrentLeader
	n.reporter = &reporter{cfg: c, log: n.log, router: n.router}
	n.catalogue = metadata.NewClient(metadata.Config{
		ID: c.ID, Tick: c.Tick, CallTimeout: c.CallTimeout, Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls,
		Replicas: n.replicas, Survey: n.survey, Router: n.router, Running: n.ctx, Log: n.log,
	})
}

// connectControllers creates the parts that change the cluster, or watch it.
func (n *Node) connectControllers() {
	c := n.cfg
	n.levels = metadata.NewLevels(n.catalogue)
	n.registration = registration.New(registration.Config{
		ID: c.ID, Name: c.Name, Version: c.Version, Zone: c.Zone, Engines: c.Engines, Builtins: c.Builtins, SystemReplicas: c.SystemReplicas,
		Tick: c.Tick, CallTimeout: c.CallTimeout, Leave: c.Leave, Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls,
		Catalogue: n.catalogue, Running: n.ctx, Changed: n.changed, Log: n.log,
	})
	n.reconciler = reconciler.New(reconciler.Config{
		ID: c.ID, Tick: c.Tick, Dir: n.dir, Identity: n.identity, Views: n.views, Gossip: n.gossip, Room: n.resources, Lineage: n.lineage,
		Replicas: n.replicas, Survey: n.survey, Catalogue: n.catalogue, Levels: n.levels, Registration: n.registration,
		SharedLog: n.sharedLog, Changed: n.changed, Log: n.log,
	})
	n.builds = builds.New(builds.Config{
		ID: c.ID, Name: c.Name, Tick: c.Tick, CallTimeout: c.CallTimeout, Now: c.Now,
		Signers: c.Deploy.Signers, Start: c.Deploy.Start, Grace: c.Deploy.Grace, Dir: n.dir, Identity: n.identity, Views: n.views,
		Gossip: n.gossip, Others: n.peerCalls, Room: n.resources, Replicas: n.replicas, Survey: n.survey, Catalogue: n.catalogue, Log: n.log,
	})
	n.rollout = rollout.New(rollout.Config{
		ID: c.ID, Name: c.Name, Views: n.views, Others: n.peerCalls, Survey: n.survey, Catalogue: n.catalogue, Builds: n.builds, Limits: n, Log: n.log,
	})
	n.purger = newPurger(n)
	n.mover = mover.New(mover.Config{
		Tick: c.Tick, CallTimeout: c.CallTimeout, Views: n.views, Gossip: n.gossip, Others: n.peerCalls, Probation: n.probation,
		Replicas: n.replicas, Survey: n.survey, Router: n.router, Catalogue: n.catalogue, Log: n.log,
	})
	n.placer = placer.New(placer.Config{
		Tick: c.Tick, ReplaceAfter: c.ReplaceAfter, Views: n.views, Gossip: n.gossip, Log: n.log,
		LeadsSystem: n.replicas.LeadsSystem, FollowsSystem: n.replicas.FollowsSystem, Ask: n.survey.AskCluster,
		Renew: n.catalogue.Renew, Change: n.catalogue.Change, Move: n.mover.Execute, Dismiss: n.registration.Dismiss,
	})
	n.failover = failover.New(failover.Config{
		ID: c.ID, Name: c.Name, Tick: c.Tick, CallTimeout: c.CallTimeout, Dir: n.dir, Identity: n.identity, Views: n.views, Others: n.peerCalls,
		Replicas: n.replicas, Survey: n.survey, Catalogue: n.catalogue, Running: n.ctx, Log: n.log,
	})
	n.suspender = suspender.New(suspender.Config{
		ID: c.ID, Name: c.Name, Tick: c.Tick, CallTimeout: c.CallTimeout,
		Dir: n.dir, Others: n.peerCalls, Room: n.resources, Replicas: n.replicas, Survey: n.survey, Log: n.log,
	})
	n.followers = followers.New(followers.Config{
		ID: c.ID, Tick: c.Tick, Now: c.Now, Views: n.views, Others: n.peerCalls, Room: n.resources, Replicas: n.replicas, Log: n.log,
	})
	n.monitor = monitor.New(monitor.Config{
		ID: c.ID, Now: c.Now, Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls, Room: n.resources, RollCall: n.rollCall,
		Lineage: n.lineage, Probation: n.probation, Links: n.links, Replicas: n.replicas, Survey: n.survey, Catalogue: n.catalogue,
		Registration: n.registration, Placer: n.placer, SharedLog: n.sharedLog, Running: n.ctx, Log: n.log,
	})
}

// configureSupervisor comes last, because replicas use most other parts.
func (n *Node) configureSupervisor() {
	c := n.cfg
	n.replicas.Configure(supervisor.Config{
		ID: c.ID, Name: c.Name, Tick: c.Tick, Now: c.Now, Engines: c.Engines, Machines: c.Machines, Metrics: c.Metrics,
		Streams: c.Streams, Heartbeat: c.Heartbeat, Election: c.Election, StallAfter: c.StallAfter, MachineStallAfter: c.MachineStallAfter,
		DiskFaults: c.DiskFaults, SharedLog: n.sharedLog, Snapshots: c.Snapshots, Queues: c.Queues,
		Switcher: &engineswitch.Config{
			ID: c.ID, Tick: c.Tick, CallTimeout: c.CallTimeout, Driver: c.driver,
			Dir: n.dir, Views: n.views, Others: n.peerCalls, Change: n.catalogue.Change, Log: n.log,
		},
		Dir: n.dir, Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls, Room: n.resources, RollCall: n.rollCall,
		Lineage: n.lineage, Probation: n.probation, Running: n.ctx, Changed: n.changed, Log: n.log,
	})
}

// peerServer returns the handlers for the calls of other nodes. "serving" must end when every replica is closed.
func (n *Node) peerServer(serving context.Context) *inbound.Server {
	return inbound.New(inbound.Config{
		Name: n.cfg.Name, Tick: n.cfg.Tick, Identity: n.identity, Views: n.views, Gossip: n.gossip, Others: n.peerCalls, RollCall: n.rollCall,
		Lineage: n.lineage, Links: n.links, Replicas: n.replicas, Survey: n.survey, Router: n.router, Registration: n.registration,
		Builds: n.builds, Rollout: n.rollout, Purger: n.purger, Failover: n.failover, Followers: n.followers, Downtime: n.placer.Downtime(),
		Running: n.ctx, Serving: serving,
	})
}

// loops returns what runs in the background until the node begins to close.
func (n *Node) loops() []func(context.Context) {
	loops := []func(context.Context){
		n.rollCall.Run, n.gossip.Follow, n.probation.Run, n.links.Run,
		n.resources.ProbeDisk, n.resources.WatchMemory, n.resources.WatchDisk, n.replicas.FreeSpace, n.replicas.CheckFiles, n.suspender.Run,
		n.catalogue.Follow, n.catalogue.ConfirmStored, n.levels.Follow,
		n.builds.SyncFiles, n.builds.DiscardOld, n.builds.ShortenLogs,
		n.placer.Run, n.monitor.Run,
		func(ctx context.Context) { n.followers.Poll(ctx, n.router.ForgetDestroyed) },
	}
	if n.cfg.BalanceLeaders {
		loops = append(loops, n.mover.BalanceLeaders)
	}
	return loops
}
