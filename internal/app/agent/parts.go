package agent

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/backupjobs"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/app/tracing"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/server"
	"github.com/prometheus/client_golang/prometheus"
)

func (a *Agent) openMetrics(context.Context) (err error) {
	if a.metrics, err = newMetrics(); err != nil {
		return err
	}
	return a.metrics.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "diarchy_log_lines_dropped_total", Help: "Log lines that were dropped, because the log's reader hung, was too slow or was gone.",
	}, a.queue.droppedTotal))
}

func (a *Agent) openTracer(ctx context.Context) (err error) {
	if !tracing.Wanted() {
		return nil
	}
	if a.tracer, err = tracing.New(ctx, a.c.Name, release.This().String(), a.log); err != nil {
		return err
	}
	a.onClose(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, traceFlush)
		defer cancel()
		if err := a.tracer.Close(ctx); err != nil {
			a.log.Warn("the last traces were not sent", "err", err)
		}
		return nil
	})
	return nil
}

// traceFlush is how long a stopping node waits for the receiver of traces.
const traceFlush = 2 * time.Second

func (a *Agent) openPlugins(context.Context) (err error) {
	a.host, err = plugins.New(pluginOptions(a.c, a.log))
	if err != nil {
		return err
	}
	a.onClose(func(context.Context) error { return a.host.Close() })
	return nil
}

// machine returns the factory for a group's machine. A data directory may have more groups than the
// configuration, and those must not take the debugged plugin.
func (a *Agent) machine(group, name string) (fsm.Factory, error) {
	factory, err := a.program.machines(a.host)(group, name)
	if err == nil && a.attacher != nil && slices.ContainsFunc(a.c.Groups, func(g config.Group) bool { return g.Name == group }) {
		return a.attacher.Factory(factory), nil
	}
	return factory, err
}

// openNode opens what an embedded node may have too: the member, the client port and the backups.
func (a *Agent) openNode(ctx context.Context) error {
	a.port.Adjust = a.adjustServer
	a.node = &assembly.Node{
		Config: a.c, Engines: a.program.Engines, Machines: a.machine, Parts: []assembly.Part{&a.port, &a.backups},
		Log: a.log, Metrics: a.metrics, Leave: a.askToLeave, Fail: a.end, Adjust: a.adjustMember,
	}
	if s := a.simulated; s != nil {
		a.node.Listener, a.backups.Simulated = s.Listen, &backupjobs.Simulated{Archive: s.Archive, Pace: s.ArchivePace}
	}
	if err := a.node.Open(ctx); err != nil {
		return err
	}
	a.onClose(a.node.Close)
	return nil
}

func (a *Agent) adjustMember(conf *member.Config) {
	conf.Node.Deploy, conf.ForceNew = a.deployConfig(), a.forceNew
	conf.Node.Builtins = slices.Collect(maps.Keys(a.program.Builtins))
	conf.Node.DroppedLogLines, conf.Node.RefusedGroups = a.queue.droppedLately, a.refused
	if a.tracer != nil {
		conf.Node.Trace = a.tracer.Command
	}
	if f := a.faults; f != nil {
		conf.Faults, conf.Node.DiskFaults, conf.Gossip.Cut, conf.Node.Now = f.Links, f.Disk, f.Gossip, f.Now
		conf.Gossip.Delay = f.GossipDelay
	}
	if a.simulated != nil {
		a.simulated.Adjust(conf)
	}
}

func (a *Agent) adjustServer(s *server.Config) {
	s.Plugins, s.TermText, s.Debug, s.Missing = &pluginAdapter{a.host}, a.program.TermText, a.debugFiles, a.missing
	s.Explain = a.program.Explain
	if a.tracer != nil {
		s.Trace = a.tracer.Request
	}
	if sim := a.simulated; sim != nil {
		s.AuditFile, s.BudgetBytes, s.AdminToken = "", sim.BudgetBytes, cmp.Or(sim.AdminToken, s.AdminToken)
	}
}
