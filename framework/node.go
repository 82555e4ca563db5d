package framework

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/helm"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/rollcall"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/internal/takeover"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Node is one process's part in a cluster. It runs replicas of any number of groups and
// forwards requests for all other groups. It implements service.Service.
//
// Read this file first. A Node only ties parts together, and its exported methods check a request
// and pass it to them. Each part owns its state. It may use nodeEnv and the parts above it in the list
// of fields, and never the Node. OpenNode adds the parts that only run by themselves or for other
// nodes: followers (node_followers.go), aside (node_aside.go) and peerService (peer_serve.go).
type Node struct {
	nodeEnv

	// What this node has, and what it knows.
	replicas *replicaSet // node_replicas.go
	survey   *survey     // node_survey.go

	// How requests reach their groups.
	watcher   *watcher         // node_watch.go
	router    *router          // node_router.go
	catalogue *catalogueClient // node_catalogue.go
	// remoteWaits counts the waits for events and calls that this node has passed on (node_elsewhere.go).
	remoteWaits remoteWaits

	// What changes the cluster.
	registration *registration  // node_register.go
	levels       *levels        // node_level.go
	reconciler   *reconciler    // node_reconcile.go
	coordinator  *coordinator   // node_coordinator.go
	mover        *mover         // node_mover.go
	placer       *placer.Placer // node_placement.go
	depot        *depot         // node_programs.go
	successor    *successor     // node_sites_takeover.go

	readiness *readiness // node_health.go

	creating chan struct{} // has an element while CreateGroup places a group

	// stopReconciling returns when no more replicas are started or stopped.
	stopReconciling func()
	// close ends all that OpenNode has started. It runs once.
	close     func(context.Context)
	closeOnce sync.Once
}

var _ service.Service = (*Node)(nil)

// nodeEnv is what all parts of a node stand on. Its fields never change.
type nodeEnv struct {
	cfg     *NodeConfig
	log     *slog.Logger
	ctx     context.Context // ends when Close begins
	changed *notify.Signal  // notifies of changes of this node's replicas, cluster and registration

	dir      *datadir.Dir     // the data directory
	identity *identity        // the node's cluster and feature level: node_identity.go
	views    *view.Latest     // the newest catalogue that the node knows
	gossip   *gossip.Listener // which nodes are alive
	others   *others.Nodes    // short calls to other nodes, and their answers
	room     *room.Watch      // which nodes are short of memory or disk
	rollCall *rollcall.Caller // the cluster's time, and recoveries without this node
	lineage  *lineage.Keeper  // whether the data directory is an old copy: node_copy.go

	probation *probation.Watch // which nodes keep failing: node_links.go
	links     *links.Monitor   // whether this node's links are narrow
}

// newNode connects the parts of a node. It opens no file and starts nothing.
func newNode(ctx context.Context, c *NodeConfig) *Node {
	limits := replica.GroupConfig{Queues: c.Queues}
	limits.WithDefaults()
	peers := peer.NewPool(c.Streams, peer.Limits{Ops: limits.Queues.Proposals, Bytes: limits.Queues.ProposalBytes})

	env := nodeEnv{cfg: c, log: c.Logger.With("node", c.Name), ctx: ctx, changed: notify.New(), views: view.NewLatest()}
	if env.dir = datadir.At(c.FS, c.DataDir, env.log); c.DataDir == "" {
		env.dir = datadir.InMemory(env.log)
	}
	env.identity = &identity{cfg: c, log: env.log, changed: env.changed, dir: env.dir}
	env.gossip = gossip.New(gossip.Config{ID: c.ID, Version: c.Version, Members: c.Members, MembersChanged: c.MembersChanged, Strangers: c.Strangers})
	env.others = &others.Nodes{Peers: peers, Gossip: env.gossip, Heard: others.NewHeard(), Now: c.Now, CallTimeout: c.CallTimeout}
	replicas := newReplicaSet()
	env.room = room.New(room.Config{
		ID: c.ID, Name: c.Name, Memory: c.Memory, DiskFaults: c.DiskFaults, StallAfter: c.StallAfter,
		Dir: env.dir, Replicas: replicas, Others: env.others.Heard.Shortages, Log: env.log,
	})
	env.rollCall = rollcall.New(rollcall.Config{
		ID: c.ID, Tick: c.Tick, Now: c.Now, Views: env.views, Gossip: env.gossip, Peers: peers,
		Cluster: env.identity.cluster, Hosted: replicas.groups, Changed: env.changed, Log: env.log,
	})
	env.lineage = newLineage(env, replicas)
	env.probation, env.links = watchNetwork(env, replicas)

	n := &Node{nodeEnv: env, replicas: replicas, creating: make(chan struct{}, 1)}
	n.survey = &survey{nodeEnv: env, replicas: n.replicas}
	n.router = &router{nodeEnv: env, replicas: n.replicas, survey: n.survey}
	n.watcher = &watcher{nodeEnv: env, router: n.router}
	n.catalogue = &catalogueClient{nodeEnv: env, replicas: n.replicas, router: n.router}
	n.registration = &registration{nodeEnv: env, catalogue: n.catalogue, registered: errNotRegistered}
	n.levels = &levels{env, n.replicas, n.survey, n.catalogue}
	n.reconciler = &reconciler{env, n.replicas, n.catalogue, n.registration, n.levels, &leftovers{replicaSet: replicas, survey: n.survey, unmarked: map[engine.UUID]bool{}}}
	n.depot = newDepot(env, n.replicas, n.survey, n.catalogue)
	n.coordinator = &coordinator{nodeEnv: env, survey: n.survey, catalogue: n.catalogue, depot: n.depot, limits: n}
	n.mover = &mover{env, n.replicas, n.survey, n.router, n.catalogue}
	n.placer = newPlacer(n.mover, n.registration)
	n.successor = &successor{env, n.replicas, n.survey, n.catalogue, &takeover.Acceptor{Store: env.dir}}
	c.Machines = n.depot.machines(c.Machines)
	n.readiness = &readiness{nodeEnv: env, replicas: n.replicas, survey: n.survey, registration: n.registration, started: time.Now()}
	replicas.replicaHost = &replicaHost{env, replica.NewNeighbours(), &helm.Config{
		ID: c.ID, Tick: c.Tick, CallTimeout: c.CallTimeout, Driver: c.driver,
		Dir: env.dir, Views: env.views, Others: env.others, Change: n.catalogue.change, Log: env.log,
	}, make(turns, recoveriesAtOnce)}
	peers.Leads = n.router.currentLeader
	peers.NameOf = func(id engine.NodeID) string { return env.views.Get().NodeName(id) }
	return n
}

// OpenNode starts a node. The replicas in its directory start even if the system group is down.
func OpenNode(ctx context.Context, c NodeConfig) (*Node, error) {
	if err := c.withDefaults(); err != nil {
		return nil, fmt.Errorf("open node: %w", err)
	}
	running, stopRunning := context.WithCancel(context.Background())
	serving, stopServing := context.WithCancel(context.Background())
	n := newNode(running, &c)
	followers := &followers{nodeEnv: n.nodeEnv, replicas: n.replicas}
	problems := newProblemWatch(n.problemsToExport)
	unregister := newNodeMetrics(n.replicas, n.survey, problems).register(c.Metrics, n.log)
	release := func() {
		n.others.Peers.Close()
		unregister()
		n.dir.Unlock()
	}

	var server *peer.Server
	records, err := n.openDataDir()
	if err == nil {
		server, err = peer.Serve(c.Streams, &peerService{
			nodeEnv: n.nodeEnv, serving: serving, replicas: n.replicas, survey: n.survey, followers: followers, router: n.router,
			registration: n.registration, coordinator: n.coordinator, depot: n.depot, restoreCatalogue: n.restoreCatalogue,
			successor: n.successor,
		}, n.log)
	}
	if err != nil {
		stopRunning()
		stopServing()
		release()
		return nil, fmt.Errorf("open node %q: %w", c.Name, err)
	}

	n.replicas.startStored(records)
	var loops sync.WaitGroup
	poll := func(ctx context.Context) { followers.poll(ctx, n.router.forgetDestroyed) }
	for _, loop := range []func(context.Context){
		n.rollCall.Run, n.catalogue.follow, n.gossip.Follow, poll, n.levels.follow, n.depot.keepFiles, n.depot.discardOld, n.depot.shortenLogs,
		n.placer.Run, problems.run, (&leaderBalancer{n.nodeEnv, n.replicas}).run,
		n.room.ProbeDisk, n.room.WatchMemory, n.room.WatchDisk, n.replicas.giveUpRoom, (&aside{nodeEnv: n.nodeEnv, replicas: n.replicas, survey: n.survey}).run,
		n.probation.Run, n.links.Run, n.catalogue.confirmStored,
	} {
		loops.Go(func() { loop(running) })
	}
	n.stopReconciling = n.reconciler.start(running)
	stopLineage := n.runLineage()
	n.close = func(ctx context.Context) {
		n.identity.close()
		stopRunning()
		n.stopReconciling()
		loops.Wait()
		n.replicas.close(ctx)
		stopLineage(ctx)
		stopServing()
		server.Stop(ctx)
		release()
	}
	return n, nil
}

// openDataDir locks the data directory, checks that it belongs to this node and returns
// its replicas.
func (n *Node) openDataDir() ([]datadir.Record, error) {
	if err := n.dir.Lock(); err != nil {
		return nil, err
	}
	if err := n.identity.open(); err != nil {
		return nil, err
	}
	if err := n.openLineage(); err != nil {
		return nil, err
	}
	hosted := n.dir.LoadView(n.Cluster(), n.views)
	return n.dir.OpenRecords(n.cfg.ID, n.views.Get(), hosted)
}

// Close hands leadership over, finishes accepted requests and stops all replicas. If ctx
// ends earlier, everything that still runs is stopped at once. A second call waits for
// the first.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() { n.close(ctx) })
	return nil
}

// ID is the node's id.
func (n *Node) ID() engine.NodeID { return n.cfg.ID }

// Cluster is the id of the node's cluster; zero until the node has formed or joined one.
func (n *Node) Cluster() engine.UUID { return n.identity.cluster() }

// Self implements Service.
func (n *Node) Self() service.NodeInfo { return n.survey.self() }

// Changed returns a channel that is closed at the next change of this node's replicas,
// cluster or registration.
func (n *Node) Changed() <-chan struct{} { return n.changed.Wait() }

// StopReplicas is the first half of Close: each replica finishes its accepted commands, hands
// leadership over and stops for good. The node goes on forwarding, so requests that wait for other
// nodes still get their answers. A program calls it before it waits for its own clients, and calls
// Close afterwards.
func (n *Node) StopReplicas(ctx context.Context) {
	for _, r := range n.replicas.all().byID { // at once: the reconciler may be waiting for a disk that hangs
		r.halt(ctx)
	}
	n.stopReconciling()
	n.replicas.close(ctx)
}
