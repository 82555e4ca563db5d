package world

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
)

// Process is one life of an agent.
//
// Go cannot stop goroutines. So the end of a process takes the disk, the network and the log
// from them in one instant. What they do afterwards reaches nobody. The agent is then closed,
// only to be rid of them.
type Process struct {
	Computer *Computer

	name      string
	past      ledger.Past
	fs        *files
	net       *sockets
	agent     atomic.Pointer[agent.Agent]
	terminate context.CancelFunc
	ending    sync.Once
	dead      atomic.Bool
	gaveUp    atomic.Bool // it has said that it leaves a replica behind, which waits for the disk
	ended     chan struct{}
	// lastly is called with the result of a graceful stop, before the process ends.
	lastly  atomic.Pointer[func(error)]
	counted sync.Map // the names of rareMetrics
	locks   heirloom.Locks

	mu      sync.Mutex
	engines []openedEngine // the newest of each directory; replaced, never changed
}

// An ending is the way in which a process ends.
type ending int

const (
	exited ending = iota
	killed
	powerCut
)

// startProcess does not block.
func startProcess(c *Computer) *Process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &Process{
		Computer: c, name: newProcessName(c), past: c.past, fs: newFiles(c.Disk), net: newSockets(c),
		terminate: cancel, ended: make(chan struct{}),
	}
	go p.run(ctx)
	return p
}

// Agent returns nil while the agent starts. Checks may look at it. Clients and the operator use
// the network.
func (p *Process) Agent() *agent.Agent { return p.agent.Load() }

// Ended is closed when the process has ended.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Alive reports whether the process has not ended.
func (p *Process) Alive() bool { return !p.dead.Load() }

// run does what 'diarchy agent' does. The end of ctx is the signal.
func (p *Process) run(ctx context.Context) {
	c := p.Computer
	p.label()
	c.countStartInSwitch()
	a, err := agent.Start(ctx, agent.Options{
		Config: c.config(), Program: agent.Program{Engines: p.traced(p.noteEngines(c.engines()))}, Log: (*processLog)(p),
		Simulated: p.withArchive(&agent.Simulated{Listen: p.net.Listen, Adjust: p.adjust, BudgetBytes: c.w.Plan.Setup.BudgetBytes(), AdminToken: c.w.AdminToken()}),
	})
	if err != nil {
		p.end(err, exited)
		return
	}
	p.agent.Store(a)
	c.change(func() {
		if c.process == p {
			c.failure = nil
		}
	})
	select {
	case <-ctx.Done():
	case <-a.Done():
		if a.Err() == nil && p.Alive() { // it has left the cluster, and the service manager accepts that
			c.Disable()
		}
	}
	if !p.Alive() {
		p.Metrics()
	}
	err = errors.Join(a.Err(), a.Close())
	p.noteStop(err)
	p.end(err, exited)
}

// RareEngine is in the program of the first computer alone, so no group with several replicas can run on it.
const RareEngine = "rare"

// engines returns the engines of a computer's program.
func (c *Computer) engines() map[string]engine.Driver {
	drivers := maps.Clone(c.w.Drivers)
	if c == c.w.Computers[0] {
		drivers[RareEngine] = drivers["raft"]
	}
	return drivers
}

func (p *Process) adjust(m *member.Config) {
	w := p.Computer.w
	m.Dial, m.Gossip.Listen, m.Gossip.Level = p.net.Dial, p.net.gossip, w.Plan.Setup.Level
	if w.Names != nil {
		m.Gossip.Resolver = w.Names
	}
	m.Node.FS, m.Node.Now, m.Node.Queues = p.fs, p.Computer.Clock.Now, w.Plan.Setup.Queues
	m.Node.Memory, m.Node.Deploy = p.Computer.memory, p.deployConfig()
	m.Node.Machines = func(group, machine string) (fsm.Factory, error) { return w.machine(p, group, machine) }
}

// end ends the process, if it has not ended yet.
func (p *Process) end(failure error, how ending) {
	p.ending.Do(func() {
		c := p.Computer
		p.dead.Store(true)
		p.traceEnd(how)
		p.net.close(how == powerCut)
		c.Disk.detach() // last, so that nobody hears of the errors that this causes
		if failure != nil {
			c.w.Say(c.Name, "the agent exits: %v", failure)
			c.Judge(failure.Error())
			time.AfterFunc(restartAfter, c.Hold())
		}
		close(p.ended)
		p.terminate()
		c.change(func() { c.process, c.failure = nil, failure })
	})
}

// processLog puts a living process's log into the trace.
type processLog Process

// Write takes one line of slog's text handler, and drops its time, which the trace has too.
func (l *processLog) Write(line []byte) (int, error) {
	if p := (*Process)(l); p.Alive() {
		_, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" level="))
		p.Computer.w.Trace.Printf(trace.Log, p.Computer.Name, "%s", text)
		p.Computer.w.countRareLine(string(text))
		if bytes.Contains(text, []byte("not closed in time")) {
			p.gaveUp.Store(true)
		}
		if !bytes.HasPrefix(text, []byte("INFO")) {
			p.Computer.Judge(string(text))
		}
	}
	return len(line), nil
}
