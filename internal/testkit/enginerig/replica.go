package enginerig

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// Engine is the constraint for the concrete type of an engine. With the concrete type,
// tests can use the engine's internals.
type Engine interface {
	comparable
	engine.Engine
}

// Replica is one member of a group. It stays the same when its engine is stopped and
// started again.
type Replica[E Engine] struct {
	ID engine.NodeID
	// Config is the engine's configuration. Each start sets its fields Streams and Host.
	Config engine.Config
	Faults *streamnet.Faults
	New    func(engine.Config) (E, error)

	E       E         // the zero value while stopped
	Host    *Recorder // the host of the running engine; while stopped, of the engine that ran before
	Streams *streamnet.Net

	g *Group
}

// NewReplica returns a stopped replica. The caller must set New, and the fields of Config
// that depend on the engine.
func NewReplica[E Engine](g *Group, id engine.NodeID, first []engine.Member) Replica[E] {
	return Replica[E]{
		ID: id, Faults: streamnet.NewFaults(), g: g,
		Config: engine.Config{Cluster: testnet.Cluster, Group: g.Identity, Self: id, Bootstrap: first},
	}
}

// Start starts the replica's engine at a new address.
func (n *Replica[E]) Start() {
	n.g.T.Helper()
	if err := n.TryStart(); err != nil {
		n.g.T.Fatal(err)
	}
}

// TryStart is like Start, but returns the error if the engine does not start.
func (n *Replica[E]) TryStart() error {
	n.g.T.Helper()
	n.Connect()
	n.Host = NewRecorder(n.g.T)
	n.Config.Streams, n.Config.Host = n.Streams, n.Host
	e, err := n.New(n.Config)
	if err != nil {
		_ = n.Streams.Close()
		return err
	}
	n.E = e
	return nil
}

// Connect gives the replica a new address.
func (n *Replica[E]) Connect() {
	n.g.T.Helper()
	var err error
	if n.Streams, err = n.g.Network.Connect(n.ID, n.Faults); err != nil {
		n.g.T.Fatal(err)
	}
}

// running returns the engine, or false while the replica is stopped.
func (n *Replica[E]) running() (engine.Engine, bool) {
	var none E
	return n.E, n.E != none
}

// Stop closes the engine and waits until it has stopped.
func (n *Replica[E]) Stop() {
	n.g.T.Helper()
	if _, ok := n.running(); !ok {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Within)
	defer cancel()
	if err := n.E.Close(ctx); err != nil {
		n.g.T.Error(err)
	}
	n.Down()
}

// Down marks the replica as stopped after the test has closed the engine itself.
func (n *Replica[E]) Down() {
	n.g.T.Helper()
	if err := n.Streams.Close(); err != nil {
		n.g.T.Error(err)
	}
	var none E
	n.E = none
}

// Cut blocks all traffic between this replica and the other replicas, as an unplugged
// cable does.
func (n *Replica[E]) Cut() {
	for _, id := range n.g.names {
		if id != n.ID {
			n.Faults.Cut(id, streamnet.BothWays)
		}
	}
}

// Heal removes all faults at this replica.
func (n *Replica[E]) Heal() { n.Faults.Clear() }

// Send proposes commands in one call and returns their proposal numbers.
func (n *Replica[E]) Send(data ...string) (refs []uint64) {
	var batch []engine.Proposal
	for _, d := range data {
		n.g.Ref++
		refs = append(refs, n.g.Ref)
		batch = append(batch, engine.Proposal{Kind: engine.KindCommand, Data: []byte(d), Ref: n.g.Ref})
	}
	n.E.Propose(batch)
	return refs
}

// Outcome waits for a proposal's outcome.
func (n *Replica[E]) Outcome(ref uint64) (o engine.Outcome) {
	n.g.T.Helper()
	n.Host.Until(fmt.Sprintf("an outcome of proposal %d", ref), func() (ok bool) {
		o, ok = n.Host.Outcome(ref)
		return ok
	})
	return o
}

// Write proposes commands, requires that all are committed, and returns the last position.
func (n *Replica[E]) Write(data ...string) (last engine.Position) {
	n.g.T.Helper()
	for _, ref := range n.Send(data...) {
		o := n.Outcome(ref)
		if o.Err != nil {
			n.g.T.Fatalf("proposal %d: %v", ref, o.Err)
		}
		last = o.Position
	}
	return last
}

// Snapshot takes a snapshot at the last announced position and returns that position.
func (n *Replica[E]) Snapshot(payload string) engine.Position {
	n.g.T.Helper()
	at := n.Host.Through()
	if err := n.E.Snapshot(context.Background(), at, Text(payload)); err != nil {
		n.g.T.Fatal(err)
	}
	return at
}
