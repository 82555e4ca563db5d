package registration

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// Config is what a Registrar needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID      engine.NodeID
	Name    string
	Version string
	Zone    string
	Engines map[string]engine.Driver

	Builtins          []string
	SystemReplicas    int
	Tick, CallTimeout time.Duration
	Leave             func() // may be nil

	Identity  *identity.Identity
	Views     *view.Latest
	Gossip    *gossip.Listener
	Others    *peercalls.Nodes
	Catalogue *metadata.Client

	Running context.Context // ends when the node begins to close
	Changed *notify.Signal  // raised when the node's replicas, cluster or registration change
	Log     *slog.Logger
}

// A Registrar keeps the entry. Only one goroutine may call Register; the other methods are safe for concurrent use.
type Registrar struct {
	cfg Config

	// silent is the time of the first attempt at which the owner of this node's name did not
	// respond, or zero. Only Register uses it.
	silent  time.Time
	left    sync.Once
	drained atomic.Bool // the node has left the catalogue permanently

	mu         sync.Mutex
	registered error // nil once the catalogue has this node, else the reason why not
}

// New returns the Registrar of a node that is not registered yet.
func New(c Config) *Registrar { return &Registrar{cfg: c, registered: errNotRegistered} }

var errNotRegistered = engine.ErrNoQuorum.Because("this node has not been registered in the catalogue yet")

// Await is Node.AwaitRegistered.
func (rg *Registrar) Await(ctx context.Context) error {
	for {
		changed := rg.cfg.Changed.Wait()
		rg.mu.Lock()
		err := rg.registered
		rg.mu.Unlock()
		if err == nil || engine.AsError(err).Code == engine.CodeConflict {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return err
		case <-rg.cfg.Running.Done():
			return engine.ErrStopped
		}
	}
}

// set stores the result of a registration, nil for success. It reports whether
// the result has changed.
func (rg *Registrar) set(err error) bool {
	rg.mu.Lock()
	same := (err == nil) == (rg.registered == nil) && (err == nil || err.Error() == rg.registered.Error())
	rg.registered = err
	rg.mu.Unlock()
	if same {
		return false
	}
	if err != nil {
		rg.cfg.Log.Warn("not registered in the catalogue", "err", err)
	}
	rg.cfg.Changed.Raise()
	return true
}

// Register enters this node in the catalogue under its name. A node with a new data
// directory may take the name over from the node that it replaces, but never from a node
// that is alive.
func (rg *Registrar) Register(ctx context.Context) {
	v := rg.cfg.Views.Get()
	if rg.cfg.Identity.Cluster() == (engine.UUID{}) || !v.Formed() || rg.drained.Load() {
		return
	}
	if v.State.HasDeparted(rg.cfg.ID) {
		rg.set(catalogue.Departed(rg.cfg.Name))
		rg.leave()
		return
	}
	self := catalogue.Node{ID: rg.cfg.ID, Name: rg.cfg.Name, Version: rg.cfg.Version}
	if v.State.FeatureLevel() >= level.Zones {
		self.Zone = rg.cfg.Zone
	}
	self.SmallSystem = v.State.FeatureLevel() >= level.Rebalancing && rg.cfg.SystemReplicas < catalogue.SystemVoters
	if v.State.FeatureLevel() >= level.Compiled {
		self.Compiled = catalogue.NewCompiled(slices.Collect(maps.Keys(rg.cfg.Engines)), rg.cfg.Builtins)
	}
	if self.Compiled != nil && v.State.FeatureLevel() >= level.PartialEngines {
		self.Compiled.Partial = catalogue.PartialEngines(rg.cfg.Engines)
	}
	have := v.Nodes[rg.cfg.ID]
	if have != nil && have.Name == self.Name && have.Version == self.Version &&
		have.Zone == self.Zone && have.SmallSystem == self.SmallSystem && have.Compiled.Equal(self.Compiled) {
		if rg.set(nil) {
			rg.warnOfPredecessors(v)
		}
		return
	}
	takeover := false
	if owner := v.State.NodeNamed(rg.cfg.Name); owner != nil && owner.ID != rg.cfg.ID {
		if rg.isKeptOut(v, owner.ID) || rg.isAlive(ctx, owner.ID) {
			rg.silent = time.Time{}
			rg.set(catalogue.NameTaken(rg.cfg.Name, owner.ID))
			return
		}
		if rg.silent.IsZero() {
			rg.silent = time.Now()
		}
		if time.Since(rg.silent) < takeoverTicks*rg.cfg.Tick {
			return
		}
		takeover = true
	}
	if _, err := rg.cfg.Catalogue.Propose(ctx, catalogue.Command{Op: catalogue.OpRegister, Node: &self, Takeover: takeover, Level: level.Max}, nil); err != nil {
		rg.set(err)
		return
	}
	rg.silent = time.Time{}
	rg.cfg.Catalogue.Renew(ctx) // so that the reconciler soon finds this node in the catalogue
}

// takeoverTicks is how many ticks the owner of a name must be silent before another node
// may take the name.
const takeoverTicks = 5

// isKeptOut reports whether a conflict of names keeps this node apart from others than the owner of its name.
// Its gossip then cannot tell whether the owner is alive.
func (rg *Registrar) isKeptOut(v *view.View, owner engine.NodeID) bool {
	return slices.ContainsFunc(rg.cfg.Gossip.Strangers(), func(id engine.NodeID) bool { return id != owner && v.Nodes[id] != nil && !v.IsPast(id) })
}

// isAlive reports whether gossip lists a node as alive or suspect, or the node responds to a call.
func (rg *Registrar) isAlive(ctx context.Context, id engine.NodeID) bool {
	for _, m := range rg.cfg.Gossip.Members() {
		if m.ID == id && (m.Status == "alive" || m.Status == "suspect") {
			return true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, rg.cfg.CallTimeout)
	defer cancel()
	_, err := rg.cfg.Others.AskStatus(ctx, id, nil)
	return err == nil
}

// warnOfPredecessors logs which groups still have this node's predecessor as a member. The
// predecessor is the node whose name this node has taken over. This node cannot vote in its
// predecessor's place, so the log suggests "diarchy group replace". That command works only
// once this node is registered, so do not call warnOfPredecessors earlier.
func (rg *Registrar) warnOfPredecessors(v *view.View) {
	for i := range v.State.Nodes {
		old := &v.State.Nodes[i]
		if old.Former != rg.cfg.Name {
			continue
		}
		for _, g := range v.State.Groups {
			if !slices.Contains(g.Placed, old.ID) {
				continue
			}
			const cannotVote = "this node's data directory is new, so the node cannot vote in its predecessor's place"
			if err := g.CheckMembersCanChange(v.State); err != nil {
				rg.cfg.Log.Warn(cannotVote, "group", g.Name, "predecessor", old.ID, "err", err)
				continue
			}
			rg.cfg.Log.Warn(cannotVote+": replace the predecessor",
				"group", g.Name, "predecessor", old.ID, "do", "diarchy group replace "+g.Name+" "+rg.cfg.Name+" "+rg.cfg.Name)
		}
	}
}

// Depart takes this node out of the catalogue and stops it.
func (rg *Registrar) Depart(ctx context.Context) error {
	rg.drained.Store(true) // so that this node does not register again
	if err := rg.cfg.Catalogue.ForgetNode(ctx, rg.cfg.ID); err != nil {
		rg.drained.Store(false)
		return err
	}
	rg.leave()
	return nil
}

func (rg *Registrar) leave() {
	rg.left.Do(func() {
		rg.cfg.Log.Info("this node has left the cluster for good: its data directory is not needed any more")
		if rg.cfg.Leave != nil {
			rg.cfg.Leave()
		}
	})
}

// WhyNot says why the catalogue does not have this node.
func (rg *Registrar) WhyNot() string {
	rg.mu.Lock()
	defer rg.mu.Unlock()
	if rg.registered == nil {
		return errNotRegistered.Error()
	}
	return rg.registered.Error()
}

// Dismiss makes a node without replicas leave the cluster and stop. If the node is dead,
// only its record is removed.
func (rg *Registrar) Dismiss(ctx context.Context, id engine.NodeID) error {
	if id == rg.cfg.ID {
		return rg.Depart(ctx)
	}
	call, cancel := context.WithTimeout(ctx, 2*rg.cfg.CallTimeout)
	defer cancel()
	if _, err := peercalls.Call(call, rg.cfg.Others, id, (*peer.Peer).Depart, &peerpb.Empty{}); !peer.IsUnreachable(err) {
		return err // a node that departs removes its own record
	}
	return rg.cfg.Catalogue.ForgetNode(ctx, id)
}
