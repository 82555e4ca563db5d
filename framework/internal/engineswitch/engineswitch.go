package engineswitch

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what the switchers of all replicas need of their node.
type Config struct {
	// These are the fields of framework.NodeConfig with the same names.
	ID                engine.NodeID
	Tick, CallTimeout time.Duration

	// Driver finds an engine. The group's name is for the error.
	Driver func(group, name string) (engine.Driver, error)
	// Change executes a command of the catalogue, and waits until this node knows the result or ctx ends.
	Change func(context.Context, catalogue.Command) (known bool, err error)
	Dir    *datadir.Dir
	Views  *view.Latest
	Others *peercalls.Nodes
	Log    *slog.Logger
}

// Hosted is a replica as its node keeps it. Its methods are called concurrently.
type Hosted interface {
	// Record returns what is durable. It must not call the switcher.
	Record() datadir.Record
	// ChangeRecord returns nil once the change is durable.
	ChangeRecord(func(*datadir.Record)) error
	// Report is what the node would answer to another about the replica.
	Report() health.Report
	// CanReopen reports whether an engine has failed and may be started again.
	CanReopen(*engine.Status) bool
	// StepDown asks the node to close and open the replica, if that still leads without a state. It does not wait.
	StepDown()
}

// Switcher belongs to one replica, and lasts while that is closed and opened again. It is safe for concurrent use.
type Switcher struct {
	cfg    *Config
	id     engine.UUID
	hosted Hosted

	mu         sync.Mutex
	unprepared uint64 // the era whose engine cannot start here
	why        string // it cannot
	seen       uint64 // the era of the latest switch that the replica has learned of
	seenAt     time.Time
}

// New returns the switcher of a group's replica.
func New(c *Config, group engine.UUID, r Hosted) *Switcher {
	return &Switcher{cfg: c, id: group, hosted: r}
}

// Era returns how the replica starts the engine of one of its record's eras.
func (h *Switcher) Era(record *datadir.Record, era service.Era, with service.EngineSettings, driver engine.Driver) replica.EraConfig {
	// Another node's binary may declare what this one's does not, and the catalogue goes by that.
	declared := func() catalogue.Restrictions { return catalogue.RestrictionsOf(h.cfg.Views.Get().State, with.Engine) }
	isFixed := (driver.Features.HasFixedMembers() || declared().FixedMembers) && !record.Group.System
	isPartial := catalogue.DeclaredBy(driver).IsPartial() // a whole engine is not worth a look at every node each time
	part := record.PartIn(era.ID, h.cfg.ID, isFixed)
	return replica.EraConfig{
		Era: era, Driver: driver, Durability: with.Durability, Options: with.Options, Bootstrap: part.Founders, Outside: part.Outside, MayEnd: isFixed,
		NoTransfer: func() bool { return isPartial && declared().NoTransfer },
	}
}

// Start starts a goroutine that takes the open replica to the eras of its record, if there may be work for
// one. It returns a channel that is closed at its end, or nil. Only one may run at a time.
func (h *Switcher) Start(ctx context.Context, g *replica.Group) <-chan struct{} {
	if h.hosted.Record().Group.ErasAt == 0 {
		return nil
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		(&course{Switcher: h, g: g}).run(ctx)
	}()
	return done
}

// SwitchFor returns how long ago it was first called during the present switch, or 0 if there is none.
func (h *Switcher) SwitchFor() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := h.hosted.Record().Group.Switch
	if w == nil {
		return 0
	}
	if h.seen != w.To.ID {
		h.seen, h.seenAt = w.To.ID, time.Now()
	}
	return time.Since(h.seenAt)
}

// Status is what the open replica tells the leader.
func (h *Switcher) Status(g *replica.Group) service.EraStatus {
	s := g.Eras()
	out := service.EraStatus{Number: s.Now.Number, ID: s.Now.ID, Anchored: s.Anchored, Base: s.Now.Base, Outside: s.Outside}
	h.mu.Lock()
	defer h.mu.Unlock()
	record := h.hosted.Record()
	if slices.Contains(record.Ran, s.Next) {
		out.Next, out.LeadsNext = s.Next, s.NextStatus.Role == engine.RoleLeader && s.NextStatus.Commit > 0
	}
	if w := record.Group.Switch; w != nil && w.To.ID == h.unprepared {
		out.NextErr = h.why
	}
	return out
}
