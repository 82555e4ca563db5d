package clustertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// Check ends all faults, restarts the nodes that are down, and waits until every replica of every group has executed every command.
// It fails the test unless their states are then equal. Stop your writers first.
//
// States are compared only with [fsm.Capabilities].CanonicalSnapshots, which packages fsm/typed and fsm/sqlite set.
func (c *Cluster) Check() {
	c.t.Helper()
	c.endFaults()
	c.await("the replicas agree", c.compareGroups)
	if c.healthy.Err() != nil { // a replica has failed while it caught up
		c.t.FailNow()
	}
}

func (c *Cluster) compareGroups(ctx context.Context) error {
	groups, err := c.nodes[0].process.Load().Node.Groups(ctx)
	if err != nil {
		return err
	}
	for _, g := range groups {
		if g.System {
			continue
		}
		if err := c.compareReplicas(ctx, &g); err != nil {
			return fmt.Errorf("group %s: %w", g.Name, err)
		}
	}
	if c.leaderNow(service.SystemGroup) == "" {
		return errors.New("the list of groups may be stale: the system group has no leader")
	}
	return nil
}

// compareReplicas can fail in passing, because replicas execute a command or tick at different moments.
func (c *Cluster) compareReplicas(ctx context.Context, g *service.GroupInfo) error {
	if c.leaderNow(g.Name) == "" {
		return errors.New("it has no leader")
	}
	var first service.Checksum
	hosts := slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return !slices.Contains(g.Placed, n.process.Load().Info.ID) })
	for i, n := range hosts {
		state, err := c.stateOf(ctx, g, n)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", n.name, err)
		case i == 0:
			first = state
		case state.Number != first.Number:
			return fmt.Errorf("%s is at command %d, and %s at %d", hosts[0].name, first.Number, n.name, state.Number)
		case state != first:
			return fmt.Errorf("the states of %s and %s differ after command %d; %s", hosts[0].name, n.name, state.Number, findCause)
		}
	}
	return nil
}

const findCause = "the state machine is not deterministic, or its snapshots are incomplete: run 'diarchy plugin verify'"

func (c *Cluster) stateOf(ctx context.Context, g *service.GroupInfo, n *node) (service.Checksum, error) {
	host, newest := n.process.Load().Node, c.results.newest(g.ID)
	status, err := host.LocalStatus(g.Name)
	switch {
	case err != nil:
		return service.Checksum{}, err
	case status.Err != "":
		return service.Checksum{}, errors.New(status.Err)
	case status.Leader == "":
		return service.Checksum{}, errors.New("it follows no leader")
	case status.Number < newest:
		return service.Checksum{}, fmt.Errorf("it is at command %d of %d", status.Number, newest)
	case !c.groupOf(g.Machine).has.CanonicalSnapshots:
		return service.Checksum{Number: status.Number}, nil
	}
	return host.Checksum(ctx, g.Name)
}

// checked is a replica's state machine. It reports crashes, broken invariants and differing results.
type checked struct {
	fsm.Machine
	group   string
	node    string
	id      engine.UUID // of the group; zero in a temporary state machine, as for the trial of a restore
	results *results
	fail    func(error)
	player  script.Player
	closed  atomic.Bool
}

func (m *checked) SetLimits(commandBytes, resultBytes int) {
	if limited, ok := m.Machine.(fsm.Limited); ok {
		limited.SetLimits(commandBytes, resultBytes)
	}
}

func (m *checked) FreesRoom(ctx context.Context, command []byte) bool {
	freer, ok := m.Machine.(fsm.RoomFreer)
	return ok && freer.FreesRoom(ctx, command)
}

// WitnessHistory is called by the replica before the state machine serves.
func (m *checked) WitnessHistory(group engine.GroupIdentity, _ engine.UUID) { m.id = group.ID }

func (m *checked) Open(ctx context.Context) (fsm.Opened, error) {
	opened, err := m.Machine.Open(ctx)
	m.player = script.Player{Machine: m.Machine, Opened: opened}
	m.report(ctx, "in Open", err)
	return opened, err
}

func (m *checked) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := portion.Call(ctx, m.Machine, b, results); err != nil {
		m.report(ctx, "the state machine has crashed in "+shown(b), err)
		return err
	}
	var last fsm.Step
	switch len(b.Entries) {
	case 0:
		last = fsm.Step{Entry: fsm.Entry{Time: b.Time}, Notices: b.Notices, Result: results[0]}
	case 1:
		last = fsm.Step{Entry: b.Entries[0], Result: results[0]}
	}
	m.report(ctx, "after "+shown(b), errors.Join(m.player.Check(ctx, last), m.results.compare(m.id, m.node, b.Entries, results)))
	return nil
}

// Query reports a panic, which a node would only turn into the query's error.
func (m *checked) Query(ctx context.Context, q fsm.Query) (answer []byte, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v\n%s", cause, debug.Stack())
			m.report(ctx, fmt.Sprintf("the state machine has panicked in the query %.200q", q.Data), err)
		}
	}()
	return m.Machine.Query(ctx, q)
}

func (m *checked) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if err := m.Machine.Restore(ctx, info, r); err != nil {
		m.report(ctx, "in Restore", err)
		return err
	}
	m.report(ctx, "after a restore", m.player.Check(ctx, fsm.Step{}))
	return nil
}

func (m *checked) Close() error {
	m.closed.Store(true)
	return m.Machine.Close()
}

// report fails the test, unless there is no error or the node is being killed.
func (m *checked) report(ctx context.Context, when string, err error) {
	if err == nil || ctx.Err() != nil || m.closed.Load() {
		return
	}
	if crash, ok := errors.AsType[*fsm.Crash](err); ok {
		err = fmt.Errorf("%w\n%s", err, crash.Stack)
	}
	m.fail(fmt.Errorf("group %s on %s, %s: %w", m.group, m.node, when, err))
}

func shown(b fsm.Batch) string {
	switch n := len(b.Entries); n {
	case 0:
		return script.ShownTick(b.Notices)
	case 1:
		return script.ShownCommand(b.Entries[0])
	default:
		return fmt.Sprintf("a batch of %d that ends with %s", n, script.ShownCommand(b.Entries[n-1]))
	}
}

// results has the first result of every command of a test.
type results struct {
	mu    sync.Mutex
	first map[commandID]execution
	last  map[engine.UUID]uint64 // by group
}

// A commandID needs no history, because a restore gives no number out again.
type commandID struct {
	group  engine.UUID
	number uint64
}

type execution struct {
	node   string
	result fsm.Result
}

func (r *results) compare(group engine.UUID, node string, entries []fsm.Entry, got []fsm.Result) error {
	if group == (engine.UUID{}) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first == nil {
		r.first, r.last = map[commandID]execution{}, map[engine.UUID]uint64{}
	}
	for i, e := range entries {
		id := commandID{group, e.Index}
		first, known := r.first[id]
		if !known {
			r.first[id], r.last[group] = execution{node, script.Copied(got[i : i+1])[0]}, max(r.last[group], e.Index)
		} else if err := script.Same(first.node, first.result, node, got[i]); err != nil {
			return fmt.Errorf("the results of command %d differ: %w; %s", e.Index, err, findCause)
		}
	}
	return nil
}

// newest returns the number of the last command that any replica of a group has executed.
func (r *results) newest(group engine.UUID) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last[group]
}
