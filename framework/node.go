package framework

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/builds"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/failover"
	"github.com/diarchy/diarchy/framework/internal/followers"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/monitor"
	"github.com/diarchy/diarchy/framework/internal/mover"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/purge"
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
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// Node is one process's part in a cluster. It runs replicas of any number of groups and
// forwards requests for all other groups. It implements service.Service.
//
// A Node only ties parts together (wiring.go). Its exported methods check a request and pass it to them. Each part owns
// its state, and imports only the parts above it in the list of fields. No field changes after OpenNode.
type Node struct {
	cfg     *NodeConfig
	log     *slog.Logger
	ctx     context.Context // ends when Close begins
	changed *notify.Signal  // notifies of changes of this node's replicas, cluster and registration

	// What this node has, and what it knows.
	dir       *datadir.Dir
	identity  *identity.Identity
	sharedLog *sharedlog.Log
	views     *view.Latest
	gossip    *gossip.Listener
	peerCalls *peercalls.Nodes
	resources *resources.Watch
	rollCall  *rollcall.Caller
	lineage   *lineage.Keeper
	probation *probation.Watch
	links     *links.Monitor
	replicas  *supervisor.Supervisor
	survey    *survey.Surveyor

	// How requests reach their groups.
	router    *router.Router
	reporter  *reporter
	catalogue *metadata.Client

	// What changes the cluster, or watches it.
	levels       *metadata.Levels
	registration *registration.Registrar
	reconciler   *reconciler.Reconciler
	builds       *builds.Registry
	rollout      *rollout.Coordinator
	purger       *purge.Purger
	mover        *mover.Mover
	placer       *placer.Placer
	failover     *failover.Participant
	suspender    *suspender.Suspender
	followers    *followers.Tracker
	monitor      *monitor.Monitor

	creating chan struct{} // has an element while CreateGroup places a group

	// stopReconciling returns when no more replicas are started or stopped.
	stopReconciling func()
	// close ends all that OpenNode has started. It runs once.
	close     func(context.Context)
	closeOnce sync.Once
}

var _ service.Service = (*Node)(nil)

// OpenNode starts a node. The replicas in its directory start even if the system group is down.
func OpenNode(ctx context.Context, c NodeConfig) (*Node, error) {
	if err := c.withDefaults(); err != nil {
		return nil, fmt.Errorf("open node: %w", err)
	}
	running, stopRunning := context.WithCancel(context.Background())
	serving, stopServing := context.WithCancel(context.Background())
	n := newNode(running, &c)
	unregister := n.monitor.RegisterMetrics(c.Metrics)
	release := func() {
		n.peerCalls.Peers.Close()
		unregister()
		n.dir.Unlock()
	}

	var server *peer.Server
	records, err := n.openDataDir()
	if err == nil {
		server, err = peer.Serve(c.Streams, n.peerServer(serving), n.log)
	}
	if err != nil {
		stopRunning()
		stopServing()
		closeSharedLog(ctx, n.sharedLog, n.log)
		release()
		return nil, fmt.Errorf("open node %q: %w", c.Name, err)
	}

	n.replicas.StartStored(records)
	var loops sync.WaitGroup
	for _, loop := range n.loops() {
		loops.Go(func() { loop(running) })
	}
	n.stopReconciling = n.reconciler.Start(running)
	stopLineage := n.runLineage()
	n.close = func(ctx context.Context) {
		n.identity.Close()
		stopRunning()
		n.stopReconciling()
		loops.Wait()
		n.replicas.Close(ctx)
		var disk sync.WaitGroup // side by side, because the disk may hang
		disk.Go(func() { stopLineage(ctx) })
		disk.Go(func() { closeSharedLog(ctx, n.sharedLog, n.log) })
		disk.Wait()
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
	if err := n.identity.Open(); err != nil {
		return nil, err
	}
	if err := n.openLineage(); err != nil {
		return nil, err
	}
	if err := n.sharedLog.Open(); err != nil {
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
func (n *Node) Cluster() engine.UUID { return n.identity.Cluster() }

// Self implements Service.
func (n *Node) Self() service.NodeInfo { return n.survey.Self() }

// Changed returns a channel that is closed at the next change of this node's replicas,
// cluster or registration.
func (n *Node) Changed() <-chan struct{} { return n.changed.Wait() }

// StopReplicas is the first half of Close: each replica finishes its accepted commands, hands
// leadership over and stops for good. The node goes on forwarding, so requests that wait for other
// nodes still get their answers. A program calls it before it waits for its own clients, and calls
// Close afterwards.
func (n *Node) StopReplicas(ctx context.Context) {
	for _, r := range n.replicas.All().ByID { // at once: the reconciler may be waiting for a disk that hangs
		r.BeginStop(ctx)
	}
	n.stopReconciling()
	n.replicas.Close(ctx)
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
