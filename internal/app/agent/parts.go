package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/app/tracing"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/server"
)

func (a *Agent) openCertificates(context.Context) (err error) {
	if !a.c.TLS.Enabled() {
		return nil
	}
	a.certs, err = certificatesOf(a.c, a.log)
	return err
}

func (a *Agent) openMetrics(context.Context) (err error) {
	a.metrics, err = newMetrics()
	return err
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

// listen opens a TCP port. Its error says which setting to change.
func (a *Agent) listen(ctx context.Context, setting, addr string) (net.Listener, error) {
	if a.simulated != nil {
		return a.simulated.Listen(addr)
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: choose a free port on this machine, or stop the program that uses it", setting, err)
	}
	return l, nil
}

func (a *Agent) openMember(ctx context.Context) error {
	c := a.c
	if _, err := discovery.LoadKeys("", c.Gossip.EncryptFile); err != nil {
		return fmt.Errorf("gossip.%w", err)
	}
	conf := member.Config{
		Node: framework.NodeConfig{
			Name: c.Name, DataDir: c.DataDir, Engines: a.program.Engines, Machines: a.machine, Deploy: a.deployConfig(),
			ManualUpgrade: c.ManualUpgrade, Leave: a.askToLeave, Fail: a.end, Zone: c.Zone, ReplaceAfter: c.ReplaceAfter, BalanceLeaders: c.BalanceLeaders,
			PeerAddr: c.Peer.Advertise, ClientAddr: c.Client.Advertise, GossipAddr: c.Gossip.Advertise,
			Heartbeat: c.Timing.Heartbeat, Election: c.Timing.Election,
			StallAfter: c.Timing.StallAfter, MachineStallAfter: c.Timing.MachineStallAfter,
			Snapshots: replica.SnapshotPolicy{Entries: c.Snapshots.Entries, Bytes: c.Snapshots.Bytes, BytesPerSec: c.Snapshots.BytesPerSec},
			Logger:    a.log, Metrics: a.metrics, SlowCommand: c.Log.SlowCommand,
		},
		Gossip: discovery.Config{
			Bind: c.Gossip.Bind, Advertise: c.Gossip.Advertise, Label: c.Gossip.Label, KeyFile: c.Gossip.EncryptFile, Join: c.Gossip.Join,
			Timing: timings[c.Gossip.Timing](),
		},
		Expect: c.Gossip.BootstrapExpect, ForceNew: a.forceNew, Certs: a.certs,
		Listen: func(ctx context.Context) (net.Listener, error) { return a.listen(ctx, "peer.bind", c.Peer.Bind) },
	}
	if a.tracer != nil {
		conf.Node.Trace = a.tracer.Command
	}
	if f := a.faults; f != nil {
		conf.Faults, conf.Node.DiskFaults, conf.Gossip.Cut, conf.Node.Now = f.Links, f.Disk, f.Gossip, f.Now
	}
	if a.simulated != nil {
		a.simulated.Adjust(&conf)
	}
	m, err := member.Open(ctx, conf)
	if err != nil {
		return err
	}
	a.member = m
	a.onClose(m.Close)
	return nil
}

func (a *Agent) openServer(ctx context.Context) error {
	admin, reader, err := tokensIn(a.c.Client)
	if err != nil {
		return err
	}
	l, err := a.listen(ctx, "client.bind", a.c.Client.Bind)
	if err != nil {
		return err
	}
	s := server.Config{
		Service: a.member.Node(), Gossip: &gossipAdapter{member: a.member, leave: a.askToLeave},
		Plugins: &pluginAdapter{a.host}, AdminToken: admin, ReadToken: reader, Hosts: hostsOf(a.c.Client),
		Version: release.This().Version, Commit: release.This().Commit, Gatherer: a.metrics, Metrics: a.metrics,
		TermText: a.program.TermText, Debug: a.debugFiles,
		Pprof: a.c.Client.Pprof, Missing: a.missing, Logger: a.log,
	}
	if a.simulated == nil {
		s.AuditFile = filepath.Join(a.c.DataDir, "audit.log")
	} else {
		s.BudgetBytes = a.simulated.BudgetBytes
		s.AdminToken = cmp.Or(a.simulated.AdminToken, admin)
	}
	if a.tracer != nil {
		s.Trace = a.tracer.Request
	}
	if a.certs != nil {
		s.TLS = a.certs.Server()
	}
	if a.server, err = server.New(s); err != nil {
		return errors.Join(err, l.Close())
	}
	go func() { a.end(a.server.Serve(l)) }()
	a.onClose(a.server.Close)
	a.followTokens(admin, reader)
	return nil
}

// hostsOf returns the host names that clients may use for this node.
func hostsOf(c config.Client) []string {
	host, _, _ := net.SplitHostPort(c.Advertise)
	return []string{host}
}

func (a *Agent) joinCluster(context.Context) error { return a.member.Join() }

var timings = map[string]func() discovery.Timing{"lan": discovery.LAN, "wan": discovery.WAN, "local": discovery.Local}
