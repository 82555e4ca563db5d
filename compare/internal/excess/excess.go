// Package excess says why a latency is far above the least possible, and what would help. It compares what was
// measured with what each known cause would cost. If none fits, it says so.
package excess

// Evidence describes one kind of operation, from one site, under one load. Times are in microseconds.
type Evidence struct {
	IsWrite         bool
	Least, P50, P99 float64
	// FellBehind is true if the offered rate was not reached.
	FellBehind bool
	// CPU is the share of the host's cores that nodes, clients and other programs used.
	CPU float64
	// Commit is the leader's round trip to its nearest majority. Sync is the time of a sync that directly follows another.
	Commit, Sync float64
	// Forwarded is the least time of a read that the leader serves. HasReplica is true if the client's site has one.
	Forwarded  float64
	HasReplica bool
	// Loss is true if packets were lost.
	Loss bool
}

// A latency is far above the least possible if it exceeds it by both a factor and a time. The time leaves room for
// the work of nodes and clients, and for the jitter of a host.
const (
	medianFactor, medianMargin = 1.25, 5000
	tailFactor, tailMargin     = 2, 50_000
)

// cpuMax is the share of the cores above which operations wait for one. The text "busy" quotes it.
const cpuMax = 0.6

// Cause is the likeliest reason for an excess.
type Cause struct {
	// IsTail is true if only the p99 is far above the least possible.
	IsTail bool
	// Text has the reason and the remedy, as sentences. Equal causes have equal texts.
	Text string
}

// Explain returns a Cause without a text if the latency is near the least possible.
func Explain(e Evidence) Cause {
	switch {
	case e.P50 > max(medianFactor*e.Least, e.Least+medianMargin):
		return Cause{false, e.ofMedian()}
	case e.P99 > max(tailFactor*e.Least, e.Least+tailMargin):
		return Cause{true, e.ofTail()}
	}
	return Cause{}
}

const (
	queue = "The engine did not keep up with the rate, so operations waited in a queue. " +
		"Offer less, spread the keys over several groups, or compare on a host with more cores."
	busy = "This host's cores were more than 60 % busy, so operations probably waited for them. " +
		"Nodes on servers of their own do not share cores. To see the network alone, stop other programs or offer less."
	syncs = "That fits writes that wait for a sync under way, or for the leader's sync before a follower's. " +
		"A disk with faster syncs or more IOPS would help."
	unknown = "Neither the load, the CPU, the disks nor the network explain that. Repeat the comparison on an idle host. " +
		"If it stays, the diagrams that --out adds show the engine's steps."
)

func (e Evidence) ofMedian() string {
	more := e.P50 - e.Least
	isForwarded := !e.IsWrite && e.Forwarded > e.Least+medianMargin && e.P50 >= e.Forwarded && e.P50 <= medianFactor*e.Forwarded+medianMargin
	fitsSyncs, fitsRounds := e.IsWrite && more <= 4*e.Sync, e.Commit/4 <= more && more <= 1.5*e.Commit
	switch {
	case e.FellBehind:
		return queue
	case isForwarded && !e.HasReplica:
		return "The site has no replica, so its reads go by way of the leader. Put a voter or a learner there."
	case isForwarded:
		return "That is the time of a read that is forwarded to the leader, so the followers probably do not serve reads. " +
			"Use an engine whose followers do, put the leader near the readers, or use stale reads."
	case e.CPU > cpuMax:
		return busy
	case fitsSyncs && fitsRounds:
		return syncs + " An engine that does not overlap its round trips would look the same: a run with faster syncs tells which it is."
	case fitsSyncs:
		return syncs
	case fitsRounds:
		return "That fits an engine that waits for one round trip to a majority before it begins the next. " +
			"An engine that overlaps them would help, and so would voters nearer to the leader."
	}
	return unknown
}

func (e Evidence) ofTail() string {
	switch {
	case e.FellBehind:
		return queue
	case e.Loss:
		return "A lost packet stalls its connection until it is sent again. Only a link with less loss helps."
	case e.CPU > cpuMax:
		return busy
	}
	return unknown
}
