package admission

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

const (
	// firstCost stands in for the cost of a command until one has been executed.
	firstCost = time.Millisecond
	// commandsMin commands may always be under way, so that one is replicated while another is executed.
	commandsMin = 2
	// commitsMax bounds commandBacklog.commits while the machine executes nothing.
	commitsMax = 1024
)

// A commandBacklog is the work that is proposed and not yet applied. It follows the log and not the callers, so it
// includes commands whose callers have gone, and those of earlier leaders.
type commandBacklog struct {
	meter       meter
	replication replication
	throttle    throttle
	costs       *clientCosts

	commits   []commit // above appliedTo, oldest first
	committed int      // the commands in commits
	executed  int      // those of them that the machine has executed
	appliedTo engine.Position

	finished uint64 // commands in all batches that have ended
	running  int    // commands in the machine's present batch
	began    instant
}

// A commit is some commands that were announced together.
type commit struct {
	last     engine.Position
	commands int
}

func (b *commandBacklog) commit(c commit) {
	if c.last <= b.appliedTo {
		return
	}
	b.committed += c.commands
	if n := len(b.commits); n == commitsMax {
		c.commands += b.commits[n-1].commands
		b.commits = b.commits[:n-1]
	}
	b.commits = append(b.commits, c)
}

func (b *commandBacklog) beginBatch(now instant, commands int) { b.running, b.began = commands, now }

func (b *commandBacklog) endBatch(now instant, through engine.Position, ok bool) {
	b.finished += uint64(b.running)
	b.costs.observe(now, b.finished, b.running, now-b.began)
	if ok {
		b.meter.observe(now, b.running, now-b.began)
		b.throttle.observe(b.began, now)
		if through > b.appliedTo { // otherwise it is a replay
			b.executed = min(b.executed+b.running, b.committed)
		}
	}
	b.running = 0
}

func (b *commandBacklog) apply(through engine.Position) {
	b.appliedTo = max(b.appliedTo, through)
	n := 0
	for ; n < len(b.commits) && b.commits[n].last <= through; n++ {
		b.committed -= b.commits[n].commands
		b.executed = max(0, b.executed-b.commits[n].commands)
	}
	b.commits = slices.Delete(b.commits, 0, n)
}

func (b *commandBacklog) forecast(now instant) forecast {
	cost := b.meter.cost()
	if b.meter.count == 0 {
		cost = firstCost
	}
	count := b.replication.open + max(b.committed-b.executed, b.running)
	atWorst, spent := cost, time.Duration(0)
	if b.running > 0 { // a batch that is overdue is the first sign that commands have become expensive
		spent = now - b.began
		atWorst = max(cost, spent/time.Duration(b.running))
	}
	// What is proposed now reaches the machine a round trip later, and the machine works meanwhile.
	trip := b.replication.roundTrip()
	work := time.Duration(count)*cost - min(spent, time.Duration(b.running)*cost)
	return b.throttle.limit(now, forecast{
		room:    max(commandsMin, fitting(b.meter.budget()+trip+spent, atWorst)) - count,
		idle:    count == 0,
		latency: trip + withReserve(max(0, work-trip)+cost),
		each:    b.meter.leastCost(),
		overrun: b.meter.overrun,
		holdUp:  b.meter.holdUp.length,
		spare:   b.meter.spare(atWorst),
		average: cost,
		next:    b.finished + uint64(count) + 1,
	})
}

// excess is the committed work beyond what this replica would have admitted itself.
func (b *commandBacklog) excess() time.Duration {
	return max(0, time.Duration(b.committed-b.executed)*b.meter.leastCost()-2*b.meter.budget())
}

// replication counts the proposals that have no outcome yet, and times one of them after another.
type replication struct {
	open    int
	timedIn int // outcomes until that of the timed proposal; 0 if none is timed
	timedAt instant
	trips   [2]time.Duration // the newest measurements
}

func (r *replication) propose(now instant, n int) {
	if r.open += n; r.timedIn == 0 {
		r.timedIn, r.timedAt = r.open, now
	}
}

func (r *replication) resolve(now instant, n int, committed bool) {
	if committed && 0 < r.timedIn && r.timedIn <= n {
		r.trips = [2]time.Duration{now - r.timedAt, r.trips[0]}
	}
	r.open, r.timedIn = max(0, r.open-n), max(0, r.timedIn-n)
}

// roundTrip ignores a single stall.
func (r *replication) roundTrip() time.Duration { return min(r.trips[0], r.trips[1]) }

// Commands is the Valve in front of a group's log. Its methods report what becomes of proposals, and do not block.
type Commands struct {
	Valve
	backlog commandBacklog
}

// NewCommands returns the valve of a replica that has executed nothing yet.
func NewCommands(cfg Config) *Commands {
	c := &Commands{}
	c.backlog.costs = &c.queue.costs
	c.init(cfg, "commands", c.backlog.forecast)
	return c
}

// Excess estimates for how long committed commands keep the valve shut. It is 0 unless another leader has admitted them, or
// they cost more than expected.
func (c *Commands) Excess() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.backlog.excess()
}

// Throttle sets whether the machine gets only three quarters of the commands that it could execute.
func (c *Commands) Throttle(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.throttle.on = on
}

// Proposed reports n entries on their way to the engine.
func (c *Commands) Proposed(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.replication.propose(c.now(), n)
}

// Resolved reports that n proposals were committed, or else have failed or were dropped.
func (c *Commands) Resolved(n int, committed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.replication.resolve(c.now(), n, committed)
}

// Committed reports the entries that the engine announces, on any replica.
func (c *Commands) Committed(entries []engine.Entry) {
	var all commit
	for i := range entries {
		if entries[i].Kind == engine.KindCommand {
			all = commit{entries[i].Position, all.commands + 1}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.commit(all)
}

// BeginBatch reports that the machine gets some commands, at least one.
func (c *Commands) BeginBatch(commands int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.beginBatch(c.now(), commands)
}

// EndBatch reports that the machine has executed them, up to a position, or has failed.
func (c *Commands) EndBatch(through engine.Position, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.endBatch(c.now(), through, ok)
}

// Applied reports the replica's progress, however it was made.
func (c *Commands) Applied(through engine.Position) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.backlog.apply(through)
	c.wakeLocked()
}
