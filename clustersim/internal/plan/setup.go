package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Setup is the cluster at the beginning of a run. Its constants are small, so that rare paths
// are common. A zero stands for the product's default.
type Setup struct {
	// Nodes form the cluster. Spare computers run nothing until the operator adds them.
	Nodes, Spare int
	// Zones is the number of zones; with 0 the nodes name none.
	Zones  int
	Groups []Group
	// Configured groups are in the agents' configuration. Otherwise the operator creates them,
	// and if Hasty, as soon as a node is ready.
	Configured, Hasty bool
	// Level is the feature level at which the cluster forms, as if an earlier release had formed
	// it. 0 is the newest.
	Level int
	// Rehearse makes the operator try the cluster's advice once more after it has come back.
	Rehearse bool
	// Tokens gives the nodes an administrator token, so that sessions have owners.
	Tokens bool

	// Delay is the time from one computer to another, and Sync that of a disk's sync, while
	// there is no fault.
	Delay, Sync time.Duration
	// PluginDelay is the time from a node to its machines, which then answer as plugins do. With 0 they
	// are in the node's process.
	PluginDelay time.Duration
	// LogFileBytes is the size of a journal's files while its log is short. The least is 16 KiB.
	LogFileBytes int64
	// SharedLogBytes and SharedLogActive are FileBytes and ActiveMin of sharedlog.Config.
	SharedLogBytes  int64
	SharedLogActive int

	Heartbeat, Election, StallAfter, ReplaceAfter time.Duration
	BalanceLeaders, ManualUpgrade                 bool
	Snapshots                                     replica.SnapshotPolicy
	Queues                                        replica.QueueLimits
}

// Group is a group of the key-value machine.
type Group struct {
	Name, Engine string
	Replicas     int
	Options      map[string]string
	// Sessions and SessionWindow are the group's limits of those names.
	Sessions, SessionWindow int
}

// Engine is an engine that groups may use.
type Engine struct {
	Name string
	// Options draws the options of a group; it may be nil.
	Options func(*rand.Rand) map[string]string
	// Partial engines need level.PartialEngines, so the cluster forms at the newest level.
	Partial bool
}

// earliestLevel is the lowest Setup.Level. Below it raft's log needs real files.
const earliestLevel = level.RaftJournal

// FormsWith reports whether the cluster is set up to form at the given feature level or a higher one.
func (s *Setup) FormsWith(l int) bool { return s.Level == 0 || s.Level >= l }

func drawSetup(r *rand.Rand, engines []Engine) Setup {
	s := Setup{
		Nodes: OneOf(r, 1, 2, 3, 3, 3, 3, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7), Zones: OneOf(r, 0, 0, 2, 3),
		Delay: Spread(r, 100*time.Microsecond, 10*time.Millisecond), Sync: Spread(r, 100*time.Microsecond, 10*time.Millisecond),
		Heartbeat:  OneOf(r, 100*time.Millisecond, 200*time.Millisecond),
		StallAfter: OneOf(r, 0, 2*time.Second), ReplaceAfter: OneOf(r, 0, 0, 5*time.Second),
		BalanceLeaders: r.IntN(4) == 0, ManualUpgrade: r.IntN(4) == 0,
		Snapshots: replica.SnapshotPolicy{Entries: OneOf[int64](r, 5, 20, 20, 50, 50, 200, 0)},
	}
	s.Spare = min(7-s.Nodes, r.IntN(3))
	s.Election = s.Heartbeat * Between[time.Duration](r, 3, 6)
	if r.IntN(2) == 0 {
		s.Queues = replica.QueueLimits{Proposals: OneOf(r, 2, 16, 0), RingBytes: OneOf(r, 1<<10, 64<<10, 0), TailBytes: OneOf(r, 1<<10, 64<<10, 0)}
	}
	for i := range OneOf(r, 1, 1, 2, 2, 3) {
		s.Groups = append(s.Groups, DrawGroup(r, fmt.Sprintf("g%d", i+1), s.Nodes, engines))
	}
	s.LogFileBytes = OneOf[int64](r, 16<<10, 16<<10, 32<<10, 0)
	switch {
	case s.ManualUpgrade && r.IntN(2) == 0 || r.IntN(16) == 0:
		s.Level = earliestLevel
	case r.IntN(4) == 0:
		s.Configured = true
	default:
		s.Hasty = r.IntN(50) == 0
	}
	s.Rehearse = r.IntN(4) == 0
	s.Tokens = r.IntN(2) == 0
	if s.Level != 0 {
		s.Level = Between(r, earliestLevel, level.Max-1)
	}
	if slices.ContainsFunc(engines, func(e Engine) bool { return e.Partial }) {
		s.Level = 0
	}
	s.PluginDelay = OneOf(r, 0, Spread(r, 10*time.Microsecond, time.Millisecond))
	s.SharedLogBytes, s.SharedLogActive = OneOf[int64](r, 64<<10, 256<<10, 1<<20), OneOf(r, 1, 1, 2, 0)
	return s
}

// DrawGroup draws a group for a cluster of so many nodes.
func DrawGroup(r *rand.Rand, name string, nodes int, engines []Engine) Group {
	e := OneOf(r, engines...)
	g := Group{
		Name: name, Engine: e.Name, Replicas: min(nodes, OneOf(r, 1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 7)),
		Sessions: OneOf(r, 0, 0, 4), SessionWindow: OneOf(r, 0, 0, 4),
	}
	if e.Options != nil {
		g.Options = e.Options(r)
	}
	return g
}

// BudgetBytes returns the budget of each client port. It is small where the queues are, so that calls wait
// for room and reads are made again.
func (s *Setup) BudgetBytes() int {
	if s.Queues.TailBytes != 0 {
		return 1 << 20
	}
	return 1 << 30
}
