package compare

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/trace"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// InProcess is an engine whose nodes all run in this process. It starts quickly, and it is
// the way to compare your own engine. The nodes use TCP and keep their data on disk like
// real ones, but they share one Go runtime with the clients.
type InProcess struct {
	// Name is the engine's name in the results.
	Name   string
	Driver engine.Driver
	// Durability and Options are the settings of the group.
	Durability string
	Options    map[string]string
	// Timeouts are the engine's default timeouts. The results show them if Options set no
	// timeouts.
	Timeouts map[string]string
	// Machine makes the replicas' state machines. nil means the bundled key-value machine. The
	// workload consists of the bundled machine's commands, so another machine must accept these
	// commands.
	Machine fsm.Factory
}

// Contestant returns the engine as a contestant.
func (p InProcess) Contestant() Contestant {
	driver, _, _ := strings.Cut(p.Name, ":")
	return Contestant{
		Engine: Engine{Name: p.Name, Settings: settingsOf(p.Name, p.Durability, p.Options, p.Timeouts)}, Start: p.start, Suffers: p.suffers,
		Applies: p.applies, timeouts: timeoutsOf(p.Name, p.Options, p.Timeouts), traces: true, local: &p,
		group: Agents{Driver: driver, Durability: p.Durability, Options: p.Options}.group,
	}
}

func (p InProcess) applies(w Work) string {
	if w.modelsDisk() && !p.Driver.Features.DiskFaults {
		return "its syncs cannot be made slower, because it does not support engine.DiskFaults"
	}
	return ""
}

type localCluster struct {
	all   *inprocess.Cluster
	nodes []*localNode
	work  Work
	tls   *tls.Config // for clients; nil without TLS
	// options are those of the group's engine.
	options map[string]string
	// election is the engine's election timeout; 0 means the engine's default.
	election time.Duration
}

// localNode is one node with its server. Parts that are nil have not been opened.
type localNode struct {
	*inprocess.Member
	client  net.Listener
	metrics *prometheus.Registry
	server  *server.Server
	served  chan error
	disk    *engine.DiskFaults // nil unless faults are possible
}

// driverName is the name under which the nodes register the engine. They also register it as
// twinName, to which the group can switch.
const driverName, twinName = "contestant", "twin"

func (p InProcess) start(ctx context.Context, dir string, w Work) (Cluster, error) {
	c, err := p.startNodes(ctx, dir, w, nil)
	if err != nil {
		return nil, err
	}
	if err := c.createGroup(ctx, p); err != nil {
		return nil, errors.Join(err, c.Close(context.WithoutCancel(ctx)))
	}
	return c, nil
}

// startNodes starts the nodes with the data that they have: each on its disk, or all on the real one if disks is nil.
func (p InProcess) startNodes(ctx context.Context, dir string, w Work, disks []*memfs.FS) (*localCluster, error) {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	certs, err := newCertificates(dir, w)
	if err != nil {
		return nil, err
	}
	peers, ports, err := certs.load()
	if err != nil {
		return nil, err
	}
	c := &localCluster{all: inprocess.New(inprocess.Config{Dir: dir, TLS: peers}), work: w, tls: certs.client, options: p.Options}
	if w.equalTimeouts {
		c.election = dev.SameTimeout
	}
	for i := range w.Nodes {
		var disk storage.FS
		if disks != nil {
			disk = disks[i]
		}
		if err := c.add(ctx, p, disk, ports[nodeName(i)]); err != nil {
			return nil, errors.Join(err, c.Close(context.WithoutCancel(ctx)))
		}
	}
	if w.Modelled() {
		c.heal()
	}
	return c, nil
}

// createGroup forms a cluster of new nodes, and waits until its group has a leader.
func (c *localCluster) createGroup(ctx context.Context, p InProcess) error {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	if err := c.all.Form(ctx); err != nil {
		return err
	}
	spec := service.GroupSpec{Name: groupName, Engine: driverName, Machine: c.work.Machine, Replicas: c.work.Nodes, Durability: p.Durability, Options: p.Options}
	if _, err := c.nodes[0].Node.Ensure(ctx, spec); err != nil {
		return err
	}
	return c.awaitLeader(ctx)
}

// awaitLeader waits for the first election, which can outlast the warm-up if nodes are far apart.
func (c *localCluster) awaitLeader(ctx context.Context) error {
	for {
		s, err := c.nodes[0].Node.GroupStatus(ctx, groupName)
		if err == nil && s.Leader != "" {
			return nil
		}
		if !notify.Sleep(ctx, 20*time.Millisecond) {
			return errors.Join(err, errors.New("the group has no leader"))
		}
	}
}

// add starts one more node, with TLS on its client port unless secure is nil. After an error,
// Close closes the parts that were opened.
func (c *localCluster) add(ctx context.Context, p InProcess, disk storage.FS, secure *tls.Config) (err error) {
	n := &localNode{metrics: prometheus.NewRegistry(), served: make(chan error, 1)}
	c.nodes = append(c.nodes, n)
	name := nodeName(len(c.nodes) - 1)
	if n.client, err = c.all.Listen(name); err != nil {
		return err
	}
	var faults *streamnet.Faults
	if c.work.injects() {
		faults, n.disk = streamnet.NewFaults(), engine.NewDiskFaults()
	}
	n.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	machine := p.Machine
	if machine == nil {
		machine = func(context.Context) (fsm.Machine, error) { return kv.New(), nil }
	}
	engines := map[string]engine.Driver{driverName: p.Driver, twinName: p.Driver}
	if r := c.work.recorder; r != nil {
		engines = trace.Drivers(engines, name, r.Add)
	}
	n.Member, err = c.all.Start(ctx, framework.NodeConfig{
		Name: name, FS: disk, ClientAddr: n.client.Addr().String(),
		Metrics: n.metrics, Engines: engines, SystemEngine: driverName,
		Machines:   func(string, string) (fsm.Factory, error) { return machine, nil },
		DiskFaults: n.disk, Election: c.election,
	}, faults)
	if err != nil {
		return err
	}
	if n.server, err = server.New(server.Config{Service: n.Node, Gatherer: n.metrics, TLS: secure}); err != nil {
		return err
	}
	go func() { n.served <- n.server.Serve(n.client) }()
	return nil
}

// Client implements Cluster.
func (c *localCluster) Client() (Client, error) {
	return newGroupClient(groupName, client.Config{Addresses: c.addrs(), TLS: c.tls})
}

func (c *localCluster) addrs() (addrs []string) {
	for _, n := range c.nodes {
		addrs = append(addrs, n.Info.ClientAddr)
	}
	return addrs
}

// Usage implements Cluster. It reports no CPU time, allocations and memory: these can only be
// measured for the whole process, which has all nodes and the clients.
func (c *localCluster) Usage(context.Context) ([]Usage, error) {
	out := make([]Usage, 0, len(c.nodes))
	for _, n := range c.nodes {
		u := Usage{Node: n.Info.Name}
		if err := u.gather(n.metrics); err != nil {
			return nil, fmt.Errorf("read the metrics of node %s: %w", n.Info.Name, err)
		}
		u.Known &^= KnowsCPU | KnowsAllocs | KnowsRSS
		out = append(out, u)
	}
	return out, nil
}

// Trouble implements Cluster. Nodes in this process do not stop by themselves.
func (c *localCluster) Trouble() string { return "" }

func (c *localCluster) lag(ctx context.Context) (float64, bool) {
	s, err := c.nodes[0].Node.GroupStatus(ctx, groupName)
	most := 0.0
	for _, r := range s.Replicas {
		most = max(most, float64(r.Lag))
	}
	return most, err == nil
}

// Close implements Cluster.
func (c *localCluster) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeWithin)
	defer cancel()
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.close(ctx))
	}
	return errors.Join(errs...)
}

func (n *localNode) close(ctx context.Context) error {
	var errs []error
	if n.server != nil {
		errs = append(errs, n.server.Close(ctx), <-n.served)
	} else if n.client != nil {
		errs = append(errs, n.client.Close())
	}
	if n.Member != nil {
		errs = append(errs, n.Member.Close(ctx))
	}
	return errors.Join(errs...)
}
