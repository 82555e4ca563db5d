package world

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/internal/app/config"
)

// DataDir is the data directory on every computer.
const DataDir = "/data"

// restartAfter is how long the service manager waits before it starts an agent that has failed.
const restartAfter = 2 * time.Second

// Computer has a disk, a clock, and a service manager that keeps the agent running.
//
// The agent runs while the operator wants it to (Enable, Disable) and nothing holds it down
// (Hold). So steps need not know of each other: each releases its own hold.
type Computer struct {
	Name  string
	Host  string // its address, which is also its name in the network
	Disk  *Disk
	Clock *Clock
	// WasShort is set before a step takes the room of its memory or its disk.
	WasShort atomic.Bool
	// BrittleLacksDisk makes every command crash its machines of BrittleGroup, as a full disk does.
	BrittleLacksDisk atomic.Bool
	// DiesAfterCommit lets a machine of TicketGroup or FeedGroup store its next commands, and die before it returns the results.
	DiesAfterCommit atomic.Bool
	// PluginLag is the time.Duration that steps add to each batch of its plugins.
	PluginLag atomic.Int64
	Patient   PatientFile

	w    *World
	zone string
	// joins are the computers in the list of addresses to join; nil for the usual ones.
	joins []*Computer
	// BlindToMemory is a planted fault: the node measures no shortage.
	BlindToMemory atomic.Bool
	hogs          atomic.Int32                  // how many steps use up its memory
	lacks         sync.Map                      // the groups of LackProgram
	thawed        atomic.Pointer[chan struct{}] // closed when the last Freeze has ended
	// FalseZone is a planted fault: the node names this zone. It is set before the first start.
	FalseZone string

	mu      sync.Mutex
	past    ledger.Past
	enabled bool
	holds   int
	process *Process // nil while none runs
	failure error
	stopped []*Process // gracefully
}

func newComputer(w *World, i int) *Computer {
	c := &Computer{w: w, Name: fmt.Sprintf("n%d", i+1), Host: fmt.Sprintf("10.0.0.%d", i+1), Clock: &Clock{}}
	if zones := w.Plan.Setup.Zones; zones > 0 {
		c.zone = fmt.Sprintf("zone%d", i%zones+1)
	}
	c.Disk = newDisk(w, c.Name)
	return c
}

// Zone is "" in a cluster without zones.
func (c *Computer) Zone() string { return c.zone }

// ClientAddr is the address of the node's client port.
func (c *Computer) ClientAddr() string { return net.JoinHostPort(c.Host, "7960") }

// Process returns the agent's process, or nil if none runs.
func (c *Computer) Process() *Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.process
}

// Enabled reports whether the operator wants the agent to run. An agent that has left the
// cluster by itself is not enabled.
func (c *Computer) Enabled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.enabled
}

// Failure returns the error with which the agent has last exited, or nil if it has started since.
func (c *Computer) Failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failure
}

// Enable makes the agent run, now and after each crash. It does not wait for the start.
func (c *Computer) Enable() { c.change(func() { c.enabled = true }) }

// Disable keeps the agent from starting again. It does not end one that runs.
func (c *Computer) Disable() { c.change(func() { c.enabled = false }) }

// Hold keeps the agent from starting until the result is called. It does not end one that runs.
func (c *Computer) Hold() (release func()) {
	c.change(func() { c.holds++ })
	return sync.OnceFunc(func() { c.change(func() { c.holds-- }) })
}

// change edits the computer, and then starts the agent if it should run.
func (c *Computer) change(edit func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	edit()
	if c.enabled && c.holds == 0 && c.process == nil {
		c.process = startProcess(c)
	}
}

// Stop is SIGTERM. It returns when the process has ended.
func (c *Computer) Stop() {
	if p := c.Process(); p != nil {
		p.terminate()
		<-p.Ended()
	}
}

// Kill is SIGKILL: the process ends at once, and the system closes its connections.
func (c *Computer) Kill() {
	defer c.Hold()()
	if p := c.Process(); p != nil {
		p.end(nil, killed)
	} else {
		c.Disk.detach() // from a command that works on it
	}
}

// PowerCut ends the process at once, and loses what it or an earlier one has not synced. Nobody
// is told.
func (c *Computer) PowerCut() {
	defer c.Hold()()
	if p := c.Process(); p != nil {
		p.end(nil, powerCut)
	}
	c.Disk.losePower()
}

// config returns the agent's configuration.
func (c *Computer) config() *config.Config {
	s, conf := c.w.Plan.Setup, config.New()
	conf.Name, conf.DataDir, conf.Zone = c.Name, DataDir, cmp.Or(c.FalseZone, c.zone)
	conf.ReplaceAfter, conf.BalanceLeaders, conf.ManualUpgrade = s.ReplaceAfter, s.BalanceLeaders, s.ManualUpgrade
	at := func(port string) config.Listener {
		return config.Listener{Bind: net.JoinHostPort(c.Host, port), Advertise: c.advertised(port)}
	}
	conf.Gossip.Listener, conf.Peer = at(GossipPort), at(PeerPort)
	conf.Client.Listener = config.Listener{Bind: c.ClientAddr(), Advertise: c.ClientAddr()}
	conf.Gossip.Timing, conf.Gossip.BootstrapExpect = "lan", 0
	known := c.w.Computers // the first nodes may all be gone when a spare one starts
	if first := known[:s.Nodes]; slices.Contains(first, c) {
		known, conf.Gossip.BootstrapExpect = first, s.Nodes
	} else if c.joins != nil {
		known = c.joins
	}
	for _, other := range known {
		conf.Gossip.Join = append(conf.Gossip.Join, other.advertised(GossipPort))
	}
	if s.Configured {
		for _, g := range s.Groups {
			conf.Groups = append(conf.Groups, config.Group{
				Name: g.Name, Engine: g.Engine, Machine: ledger.OldMachine, Replicas: g.Replicas, Options: g.Options,
				Limits: config.Limits{Sessions: g.Sessions, SessionWindow: g.SessionWindow},
			})
		}
	}
	conf.Log = config.Log{Level: "info", Format: "text"}
	conf.Timing = config.Timing{Heartbeat: s.Heartbeat, Election: s.Election, StallAfter: s.StallAfter}
	conf.Snapshots = config.Snapshots(s.Snapshots)
	return conf
}
