package builds

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

// Config is what a Registry needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID          engine.NodeID
	Name        string
	Tick        time.Duration
	CallTimeout time.Duration
	Now         func() time.Time

	// framework.DeployConfig documents these. Signers is nil on a node that runs no deployed builds.
	Signers func() (programs.Signers, error)
	Start   func(ctx context.Context, group string, b programs.Bundle) (fsm.Machine, error)
	Grace   time.Duration

	Dir       *datadir.Dir
	Identity  *identity.Identity
	Views     *view.Latest
	Gossip    *gossip.Listener
	Others    *peercalls.Nodes
	Room      *resources.Watch
	Replicas  *supervisor.Supervisor
	Survey    *survey.Surveyor
	Catalogue *metadata.Client
	Log       *slog.Logger
}

// A Registry has a node's builds. It is safe for concurrent use.
type Registry struct {
	cfg   Config
	store *programs.Store
}

// New returns a Registry. The node must run SyncFiles, DiscardOld and ShortenLogs.
func New(c Config) *Registry {
	if c.Signers != nil {
		c.Survey.Published.Deploy.Store(&service.DeployStatus{System: programs.ThisSystem})
	}
	return &Registry{cfg: c, store: c.Dir.Programs(c.Signers, c.Room.DiskNow)}
}

const (
	// transferTimeout limits how long a build may take to reach the nodes, and transferStall how long a node
	// may send nothing, or keep a majority waiting.
	transferTimeout = 10 * time.Minute
	transferStall   = 30 * time.Second
)

// CheckRequest refuses a request that cannot succeed, and fetches the newest catalogue if it can.
func (rg *Registry) CheckRequest(ctx context.Context, group string) error {
	if err := service.ValidName(group); err != nil || group == service.SystemGroup {
		return engine.ErrInvalid.Because("%.80q cannot be the name of a group with a deployed program", group)
	}
	rg.cfg.Catalogue.Fetch(ctx)
	return rg.cfg.Views.Get().NeedsLevel("a deployed program", level.Deploys)
}

// List returns a group's builds, and the systems for which a new one must be built.
func (rg *Registry) List(ctx context.Context, group string) (service.Programs, error) {
	out := service.Programs{Programs: []service.Program{}}
	if err := rg.CheckRequest(ctx, group); err != nil {
		return out, err
	}
	v, systems, complete := rg.cfg.Views.Get(), map[string]bool{}, true
	for id, a := range rg.cfg.Survey.AskCluster(ctx, v.State, nil) {
		if complete = complete && (a.Reached || v.IsPast(id)); a.Reached && a.Info.Deploy != nil {
			systems[a.Info.Deploy.System] = true
		}
	}
	if g := v.ByName[group]; g != nil {
		out.Machine = g.Machine
	}
	for _, p := range v.State.ProgramsOf(group) {
		out.Programs = append(out.Programs, p.Program)
		for _, s := range p.Systems {
			if !complete && p.Machine == out.Machine && s != programs.AnySystem {
				systems[s] = true
			}
		}
	}
	out.Systems = slices.AppendSeq([]string{}, maps.Keys(systems))
	slices.Sort(out.Systems)
	return out, nil
}

// Machines adds the deployed builds to NodeConfig.Machines.
func (rg *Registry) Machines(rest func(group, machine string) (fsm.Factory, error)) func(group, machine string) (fsm.Factory, error) {
	return func(group, machine string) (fsm.Factory, error) {
		if !service.IsDeployed(machine) {
			return rest(group, machine)
		}
		return func(ctx context.Context) (fsm.Machine, error) {
			return rg.start(ctx, programs.Ref{Group: group, Machine: machine})
		}, nil
	}
}

// start needs neither the catalogue nor the signers for a build that the store has.
func (rg *Registry) start(ctx context.Context, ref programs.Ref) (m fsm.Machine, err error) {
	if rg.cfg.Signers == nil {
		return nil, fmt.Errorf("node %s: %w", rg.cfg.Name, errNoDeploy)
	}
	err = rg.withLocal(ctx, ref, func(b programs.Bundle) (err error) {
		m, err = rg.cfg.Start(ctx, ref.Group, b)
		return err
	})
	return m, err
}
