package discovery

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// BootstrapPool is the part of Pool that a Bootstrapper uses.
type BootstrapPool interface {
	Members() []Member
	// Strangers may show a second cluster, whose nodes have the same names as the members.
	Strangers() []Member
	Changed() <-chan struct{}
	SetMeta(func(*Meta)) error
	// Searched reports whether every join source has been tried once. Before that an
	// existing cluster might not have been found yet.
	Searched() bool
}

// BootstrapConfig configures a Bootstrapper.
type BootstrapConfig struct {
	Pool BootstrapPool
	ID   engine.NodeID
	// Dir is an existing directory. The node stores its promise there: the set of nodes with
	// which it will form a cluster.
	Dir string
	// FS is the file system that Dir is on; nil means storage.OS.
	FS storage.FS
	// Expect is bootstrap_expect; 0 means that the node only joins.
	Expect int
	// Cluster is the node's cluster if it already belongs to one. Then nothing is left
	// to agree on.
	Cluster engine.UUID
	// ForceNew makes the node forget its promise, at an operator's request. It is safe only
	// if none of the promised nodes has formed the cluster.
	ForceNew bool
	// Settle is how long the chosen set of nodes must stay the same before the node prepares
	// to form a cluster with them. Zero means 2 s, and a negative value means no wait.
	Settle time.Duration
	// Listed is Pool.Listed, or nil. The node does not wait for Settle if it sees exactly these nodes, and they are enough.
	Listed func() []string
	// FoundWithin is Pool.FoundWithin. Even then the node waits until it has run for so long.
	FoundWithin time.Duration
	// Form makes this node one of the first members of a cluster. Every node in the list
	// calls Form with the same list. Join makes this node a member of a cluster that other
	// nodes have formed. Form and Join return when the result is durable. They are called
	// again after an error or a crash, so they must be idempotent.
	Form func(ctx context.Context, cluster engine.UUID, nodes []engine.NodeID) error
	Join func(ctx context.Context, cluster engine.UUID) error
	// Logger may be nil.
	Logger *slog.Logger
}

// BootstrapStatus is the progress of forming or joining a cluster.
type BootstrapStatus struct {
	Phase Phase
	// Set holds the nodes that this node has prepared or promised to form a cluster with.
	Set []engine.NodeID
	// Cluster is set when Phase is PhaseFormed.
	Cluster engine.UUID
	// Waiting is what the node waits for. Complaint is a problem that an operator must
	// solve.
	Waiting, Complaint string
}

// Bootstrapper carries out decideBootstrap's decisions. It stores each promise durably before it
// publishes the promise, and forms or joins the cluster when decideBootstrap says so.
type Bootstrapper struct {
	cfg  BootstrapConfig
	self engine.UUID
	file promiseFile
	stop context.CancelFunc
	done chan struct{}
	wg   sync.WaitGroup

	mu        sync.Mutex
	agreement Agreement
	status    BootstrapStatus
	// failure is the error of the latest step that failed. A stored promise resets it to "".
	failure string
}

const (
	settleDefault = 2 * time.Second
	retryAfter    = time.Second
)

// StartBootstrap starts forming or joining a cluster. It fails if the stored promise
// cannot be read or published.
func StartBootstrap(c BootstrapConfig) (*Bootstrapper, error) {
	if err := CheckExpect(c.Expect); err != nil {
		return nil, err
	}
	c.Settle = cmp.Or(c.Settle, settleDefault)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	self, err := engine.ParseUUID(string(c.ID))
	if err != nil {
		return nil, invalid("the node's id is %v", err)
	}
	b := &Bootstrapper{cfg: c, self: self, file: promiseIn(cmp.Or(c.FS, storage.OS), c.Dir), done: make(chan struct{})}
	if err := b.loadPromise(); err != nil {
		return nil, err
	}
	if err := b.publish(); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	b.stop = stop
	b.wg.Go(func() { b.run(ctx) })
	return b, nil
}

func (b *Bootstrapper) loadPromise() error {
	if b.cfg.Cluster != (engine.UUID{}) {
		b.agreement = Agreement{Phase: PhaseFormed, Cluster: b.cfg.Cluster}
		return nil
	}
	if b.cfg.ForceNew {
		b.cfg.Logger.Warn("--force-new: forgetting this node's promise to form a cluster, if it made one")
		return b.file.remove()
	}
	own, err := b.file.load(b.self)
	b.agreement = own
	return err
}

// publish gives the stored promise to the pool, which tells the other nodes. run calls publish
// before every decision, because it costs little.
func (b *Bootstrapper) publish() error {
	a := b.current()
	return b.cfg.Pool.SetMeta(func(m *Meta) {
		m.Expect, m.Agreement, m.Cluster = b.cfg.Expect, a, a.Cluster
	})
}

// Done is closed when the node belongs to a cluster.
func (b *Bootstrapper) Done() <-chan struct{} { return b.done }

// Status returns the current progress.
func (b *Bootstrapper) Status() BootstrapStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.status
	s.Phase, s.Cluster, s.Set = b.agreement.Phase, b.agreement.Cluster, nodeIDs(b.agreement.Set)
	s.Complaint = cmp.Or(s.Complaint, b.failure)
	return s
}

// Close stops the Bootstrapper. The stored promise stays.
func (b *Bootstrapper) Close() {
	b.stop()
	b.wg.Wait()
}

// run decides again after every change, until the node belongs to a cluster.
func (b *Bootstrapper) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var settling Agreement
	var since time.Time
	started := time.Now()
	for {
		changed := b.cfg.Pool.Changed()
		published := b.publish()
		isSearched := b.cfg.Pool.Searched() // before the decision, which must include all that the search has found
		d := b.decide()
		wait := time.Duration(-1) // until something changes
		switch {
		case published != nil:
			wait = b.recordFailure(fmt.Errorf("publish the promise: %w", published))
		case b.current().Phase == PhaseFormed:
			close(b.done)
			return
		case !isSearched:
		case d.Act != actNone:
			wait = b.act(ctx, d)
		case !d.Next.equal(b.current()):
			if !d.Next.equal(settling) {
				settling, since = d.Next, time.Now()
			}
			// In PhasePrepared, the set of nodes can still change: store the promise only
			// when the set has stayed the same for BootstrapConfig.Settle. In other phases,
			// store the promise at once.
			wait = b.cfg.waitToPrepare(time.Since(started), time.Since(since), b.expectsNoMore(d.Next.Set))
			if wait <= 0 || d.Next.Phase != PhasePrepared {
				wait = b.promise(d.Next)
			}
		default:
			settling = Agreement{}
		}
		var again <-chan time.Time
		if wait >= 0 {
			timer.Reset(wait)
			again = timer.C
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
		}
	}
}

// waitToPrepare returns how much longer a node waits, given how long it has run and how long its set has been the same.
func (c *BootstrapConfig) waitToPrepare(age, settled time.Duration, isEverybody bool) time.Duration {
	if isEverybody {
		return min(c.Settle-settled, c.FoundWithin-age)
	}
	return c.Settle - settled
}

func (b *Bootstrapper) expectsNoMore(set []engine.UUID) bool {
	if b.cfg.Listed == nil {
		return false
	}
	_, others := b.sightings()
	return isEverybody(set, others, b.cfg.Listed())
}

func (b *Bootstrapper) current() Agreement {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.agreement
}

// decide makes a decision for the current state and updates the status.
func (b *Bootstrapper) decide() bootstrapDecision {
	self, others := b.sightings()
	d := decideBootstrap(self, others)
	if !b.cfg.Pool.Searched() && d.Waiting != "" {
		d.Waiting = "waiting for the first search for other nodes to finish"
	}
	b.setStatus(d.Complaint, d.Waiting)
	return d
}

func (b *Bootstrapper) setStatus(complaint, waiting string) {
	b.mu.Lock()
	was := b.status
	b.status.Complaint, b.status.Waiting = complaint, waiting
	b.mu.Unlock()
	if complaint != "" && complaint != was.Complaint {
		b.cfg.Logger.Error("bootstrap: " + complaint)
	}
	if waiting != "" && waiting != was.Waiting {
		b.cfg.Logger.Info("bootstrap: " + waiting)
	}
}

// sightings converts the pool's members for decideBootstrap.
func (b *Bootstrapper) sightings() (self sighting, others []sighting) {
	self = sighting{ID: b.self, Alive: true, Expect: b.cfg.Expect, Agreement: b.current()}
	place := map[engine.UUID]int{}
	for _, m := range b.cfg.Pool.Members() {
		s := sighting{ID: m.Meta.ID, Name: m.Name, Addr: m.GossipAddr, Alive: m.Status == Alive, Expect: m.Meta.Expect, Agreement: m.Meta.Agreement}
		if m.Self {
			self.Name, self.Addr = s.Name, s.Addr
			continue
		}
		if m.Status == Left || s.ID == b.self {
			continue
		}
		if at, seen := place[s.ID]; seen { // the same node under a former name
			if s.Alive {
				others[at] = s
			}
			continue
		}
		place[s.ID] = len(others)
		others = append(others, s)
	}
	for _, m := range b.cfg.Pool.Strangers() { // not alive, so that they can only keep this node from joining
		if _, seen := place[m.Meta.ID]; !seen {
			others = append(others, sighting{ID: m.Meta.ID, Name: m.Name, Addr: m.GossipAddr, Agreement: m.Meta.Agreement})
		}
	}
	return self, others
}

// promise stores a promise, and returns how long to wait before the next step. That step
// publishes the promise.
func (b *Bootstrapper) promise(next Agreement) time.Duration {
	if err := b.file.save(b.self, next); err != nil {
		return b.recordFailure(err)
	}
	b.mu.Lock()
	b.agreement, b.failure = next, ""
	b.mu.Unlock()
	return 0
}

// act forms or joins a cluster, and then stores the new phase. It returns how long to wait
// before the next step.
func (b *Bootstrapper) act(ctx context.Context, d bootstrapDecision) time.Duration {
	var err error
	verb := "form"
	if d.Act == actForm {
		err = b.cfg.Form(ctx, d.Next.Cluster, nodeIDs(d.Set))
	} else {
		verb = "join"
		err = b.cfg.Join(ctx, d.Next.Cluster)
	}
	if err != nil {
		return b.recordFailure(fmt.Errorf("%s cluster %s: %w", verb, d.Next.Cluster, err))
	}
	b.cfg.Logger.Info("bootstrap: this node belongs to a cluster", "by", verb, "cluster", d.Next.Cluster, "nodes", nodeIDs(d.Set))
	return b.promise(d.Next)
}

// recordFailure reports an error of a step that will be retried.
func (b *Bootstrapper) recordFailure(err error) time.Duration {
	text := err.Error() + "; retrying"
	b.mu.Lock()
	news := b.failure != text
	b.failure = text
	b.mu.Unlock()
	if news {
		b.cfg.Logger.Error("bootstrap: " + text)
	}
	return retryAfter
}

func nodeIDs(set []engine.UUID) []engine.NodeID {
	out := make([]engine.NodeID, len(set))
	for i, id := range set {
		out[i] = engine.NodeID(id.String())
	}
	return out
}
