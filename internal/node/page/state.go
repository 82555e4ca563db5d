package page

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// window is the time span of the charts.
const window = time.Minute

// clusterState holds what the page has learned by polling the cluster. Its size is limited by the
// number of groups and by the time span of the charts. It is safe for concurrent use.
type clusterState struct {
	polled chan struct{} // closed after the first poll

	mu       sync.Mutex
	health   service.ClusterHealth
	healthAt time.Time         // when health was received
	err      error             // why the last attempt to update health failed
	rates    map[string]uint64 // commands per second between the last two polls, by group
	missing  []string          // see Config.Missing
	nodes    []service.NodeInfo
	nodesAt  time.Time
	nodesErr error
	// groups has the groups that somebody has lately seen with charts.
	groups map[string]*groupState
}

// groupState is what is known about a group that is shown with charts.
type groupState struct {
	id       engine.UUID
	viewedAt time.Time
	status   service.GroupStatus
	statusAt time.Time // when status was received
	err      error     // why the last attempt to update status failed
	// replicas holds the last status of each replica, even if the replica is unreachable now.
	replicas  map[engine.NodeID]replicaState
	numbers   []numberAt
	trustedAt time.Time // when the newest value in "numbers" was last reached, or the group last took no commands
	sampled   bool      // numbers come from Config.NumbersOf, not from status
	latencies []latencyAt
	changes   []change
}

type replicaState struct {
	service.ReplicaStatus
	at time.Time
}

type numberAt struct {
	at     time.Time
	number uint64
}

// latencyAt is the latency of the commands that were executed between two polls.
type latencyAt struct {
	at       time.Time
	p50, p99 time.Duration
}

func newClusterState() *clusterState {
	return &clusterState{polled: make(chan struct{}), groups: map[string]*groupState{}}
}

func (k *clusterState) updateHealth(h service.ClusterHealth, missing []string, err error) {
	now := time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.err = err; err != nil {
		return
	}
	before := map[string]uint64{}
	for i := range k.health.Groups {
		before[k.health.Groups[i].Name] = k.health.Groups[i].Number
	}
	k.rates = map[string]uint64{}
	for i := range h.Groups {
		g := &h.Groups[i]
		if n, known := before[g.Name]; known && g.Number >= n {
			if rate := float64(g.Number-n) / now.Sub(k.healthAt).Seconds(); rate < rateMax {
				k.rates[g.Name] = uint64(math.Round(rate))
			}
		}
	}
	k.health, k.healthAt, k.missing = h, now, missing
}

// view records that somebody sees a group with its charts. The caller holds mu.
func (k *clusterState) view(s *service.GroupSummary, now time.Time) *groupState {
	g := k.groups[s.Name]
	if g == nil || g.id != s.ID {
		g = &groupState{id: s.ID, replicas: map[engine.NodeID]replicaState{}}
		k.groups[s.Name] = g
	}
	g.viewedAt = now
	return g
}

// viewed returns the groups that were seen with their charts lately, and forgets the others. If
// there are too many, it keeps those that were seen last.
func (k *clusterState) viewed(now time.Time, most int) []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	var out []string
	for _, name := range slices.SortedFunc(maps.Keys(k.groups), func(a, b string) int { return k.groups[b].viewedAt.Compare(k.groups[a].viewedAt) }) {
		if len(out) < most && now.Sub(k.groups[name].viewedAt) < watchUnused {
			out = append(out, name)
		} else {
			delete(k.groups, name)
		}
	}
	return out
}

// unpolled returns the groups whose charts the query shows, but whose status nobody has asked for.
func (k *clusterState) unpolled(q query) (names []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	charted, _ := q.charted(k.health.Groups)
	for _, s := range charted {
		if g := k.view(s, time.Now()); g.statusAt.IsZero() && g.err == nil {
			names = append(names, s.Name)
		}
	}
	return names
}

func (k *clusterState) updateStatus(name string, s service.GroupStatus, err error) {
	now := time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	g := k.groups[name]
	if g == nil {
		return
	}
	if g.err = err; err != nil {
		return
	}
	g.status, g.statusAt = s, now
	var counts []uint64
	number := uint64(0)
	there := map[engine.NodeID]bool{}
	for i := range s.Replicas {
		r := &s.Replicas[i]
		there[r.Node] = true
		if !r.Reachable {
			continue
		}
		before, known := g.replicas[r.Node]
		if known {
			counts = addLatencySince(counts, before.Latency, r.Latency)
		}
		g.replicas[r.Node] = replicaState{*r, now}
		number = max(number, r.Number)
	}
	for id := range g.replicas {
		if !there[id] {
			delete(g.replicas, id)
		}
	}
	if !g.sampled {
		g.addNumber(now, number)
	}
	if p50, ok := quantile(counts, 0.5); ok {
		p99, _ := quantile(counts, 0.99)
		g.latencies = append(g.latencies, latencyAt{now, p50, p99})
	}
	g.latencies = slices.DeleteFunc(g.latencies, func(d latencyAt) bool { return now.Sub(d.at) > window })
	g.changes = mergeChanges(g.changes, s.Replicas)
}

func (k *clusterState) updateNumbers(numbers map[string]uint64) {
	now := time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, number := range numbers {
		if g := k.groups[name]; g != nil {
			g.sampled = true
			g.addNumber(now, number)
		}
	}
}

func (k *clusterState) updateNodes(nodes []service.NodeInfo, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.nodesErr = err; err == nil {
		k.nodes, k.nodesAt = nodes, time.Now()
	}
}

// lowerNumberMax is how long the highest command number of a group that serves may be lower than before.
// After that time the page assumes that the group has a new history.
const lowerNumberMax = 10 * time.Second

// rateMax is more commands a second than any group executes. If a group's number grows faster, it
// has jumped after a restore or a recovery.
const rateMax = 10_000_000

// addNumber adds a sample and removes old samples. It keeps one sample that is older than
// the chart's time span, so that the line starts at the chart's left edge.
func (g *groupState) addNumber(now time.Time, number uint64) {
	if g.err != nil || isUnready(&g.status.Health) {
		g.trustedAt = now
	}
	if n := len(g.numbers); n > 0 && number < g.numbers[n-1].number {
		// The number may be lower for a moment, while the most advanced replicas are
		// unreachable or replay their logs. If it stays lower, the group has a new history.
		if now.Sub(g.trustedAt) > lowerNumberMax {
			g.numbers, g.trustedAt = nil, now
		} else {
			number = g.numbers[n-1].number
		}
	} else {
		g.trustedAt = now
		if n > 0 && float64(number-g.numbers[n-1].number) > rateMax*now.Sub(g.numbers[n-1].at).Seconds() {
			g.numbers = nil
		}
	}
	g.numbers = append(g.numbers, numberAt{now, number})
	old := 0
	for old+1 < len(g.numbers) && now.Sub(g.numbers[old+1].at) > window {
		old++
	}
	g.numbers = slices.Delete(g.numbers, 0, old)
}

// addLatencySince adds the new latency counts of one replica to the given sums: the increase
// since its previous status. If the replica has restarted since then, addLatencySince adds the
// complete counts.
func addLatencySince(sum []uint64, before, now *service.Latency) []uint64 {
	if now == nil {
		return sum
	}
	if before == nil || total(before.Counts) > total(now.Counts) || len(before.Counts) != len(now.Counts) {
		before = &service.Latency{Counts: make([]uint64, len(now.Counts))}
	}
	for len(sum) < len(now.Counts) {
		sum = append(sum, 0)
	}
	for i, n := range now.Counts {
		sum[i] += n - min(n, before.Counts[i])
	}
	return sum
}

func total(counts []uint64) (n uint64) {
	for _, c := range counts {
		n += c
	}
	return n
}

// quantile returns a quantile of the histogram in service.Latency, interpolated within a
// bucket. It returns false for an empty histogram.
func quantile(counts []uint64, q float64) (time.Duration, bool) {
	all := total(counts)
	if all == 0 {
		return 0, false
	}
	rank, below := q*float64(all), 0.0
	for i, n := range counts {
		if n == 0 || below+float64(n) < rank {
			below += float64(n)
			continue
		}
		low, high := time.Duration(0), replica.LatencyBound(i)
		if i > 0 {
			low = replica.LatencyBound(i - 1)
		}
		if i == len(counts)-1 {
			return low, true // the last bucket has no upper bound
		}
		return low + time.Duration(float64(high-low)*(rank-below)/float64(n)), true
	}
	return replica.LatencyBound(len(counts)), true
}
