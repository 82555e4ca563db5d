package monitor

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/registration"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/rollcall"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// ClusterHealth surveys all nodes, and returns what 'diarchy status' shows.
func (m *Monitor) ClusterHealth(ctx context.Context) (service.ClusterHealth, error) {
	v := m.cfg.Views.Get()
	s := v.State
	if s.Cluster == (engine.UUID{}) {
		return service.ClusterHealth{}, identity.ErrNotFormed
	}
	began := m.cfg.Now() // a server may respond to the survey, and then be terminated in the last moment of its reservation
	answers := m.cfg.Survey.AskCluster(ctx, s, s.AllGroups())
	h := health.Cluster(s, answers)
	for i := range h.Nodes {
		h.Nodes[i].ReservedFor = s.ReservedFor(h.Nodes[i].ID, began)
	}
	h.Problems = append(h.Problems, m.cfg.Placer.Explain(v, answers)...)
	return health.WithRivals(h, m.cfg.RollCall.Rivals()), nil
}

// Config is what a Monitor needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID  engine.NodeID
	Now func() time.Time

	Identity     *identity.Identity
	Views        *view.Latest
	Gossip       *gossip.Listener
	Others       *peercalls.Nodes
	Room         *resources.Watch
	RollCall     *rollcall.Caller
	Lineage      *lineage.Keeper
	Probation    *probation.Watch
	Links        *links.Monitor
	Replicas     *supervisor.Supervisor
	SharedLog    *sharedlog.Log
	Survey       *survey.Surveyor
	Catalogue    *metadata.Client
	Registration *registration.Registrar
	Placer       *placer.Placer

	Running context.Context // ends when the node begins to close
	Log     *slog.Logger
}

// A Monitor serves status requests, probes and scrapes. It is safe for concurrent use.
type Monitor struct {
	cfg      *Config
	problems *problemCache

	started time.Time
	wasBack atomic.Bool // the node's replicas have once held up no restart

	reach       sharedSurvey[bool]
	holds       sharedSurvey[blockers]
	termination sharedSurvey[terminationVerdict]
}

// New returns the Monitor of a node that starts now. The node must run Run.
func New(c Config) *Monitor {
	m := &Monitor{cfg: &c, started: time.Now()}
	m.problems = newProblemCache(m.problemsToExport)
	return m
}

// Run surveys the cluster's problems for the metrics, until ctx ends.
func (m *Monitor) Run(ctx context.Context) { m.problems.run(ctx) }
