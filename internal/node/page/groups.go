package page

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/health"
)

// groupView is one group in the view.
type groupView struct {
	Name, Engine, Class, Machine string
	Leader, Term                 string
	Old                          string // as view.Old, for the group's status
	Eras                         string // explains its era, or its switch
	Switching                    bool
	Usage                        string // its size, if it has a quota
	Memory                       bool   // durability "memory": nothing is stored on disk
	Keys                         bool   // its keys can be browsed
	Replicas                     []replicaView

	Rate, RateTop, RateHalf string
	RateLine, RateArea      string
	P50, P99                string
	P50Line, P99Line        string
	LatencyMarks            []string // from top to bottom
	LatencyRules            []int
	Breaks                  []breakView
	RateWords, LatencyWords string // descriptions of the charts for screen readers
}

// breakView marks a time without a leader in a chart.
type breakView struct {
	X, Width int
	Text     string
}

// replicaView is one replica in the view.
type replicaView struct {
	Name              string
	Leads, Silent     bool
	Spans             []span
	Words             string // description of the bar for screen readers
	Number, Behind    string // in commands, because log positions differ between engines
	Condition, Detail string
	Bad               bool
}

// currentSpan is the time over which the current throughput is averaged. The page shows a latency as
// current for up to twice this time.
const currentSpan = 3 * time.Second

// newAxis returns an axis that fits the values of the groups.
func newAxis(now time.Time, groups []*groupState) *axis {
	top, low, high := 0.0, time.Hour, time.Duration(0)
	for _, g := range groups {
		for _, r := range rates(g.numbers) {
			top = max(top, r.value)
		}
		for _, d := range g.latencies {
			low, high = min(low, d.p50), max(high, d.p99)
		}
	}
	a := &axis{from: now.Add(-window), to: now, rate: roundUp(top, 10), low: 2, high: 4}
	if high > 0 {
		micros := func(d time.Duration) float64 { return math.Log10(max(10, float64(d)/float64(time.Microsecond))) }
		a.low = int(math.Floor(micros(low)))
		a.high = max(a.low+2, int(math.Ceil(micros(high))))
	}
	return a
}

func (p *Page) groupView(v *view, s *service.GroupSummary, g *groupState, a *axis) groupView {
	out := groupView{Name: s.Name, Engine: s.Engine, Class: v.colour[s.Engine], Machine: s.Machine, Memory: s.Durability == "memory"}
	out.Old = v.oldSince(g.statusAt, g.err)
	if s.Usage.Quota != 0 {
		out.Usage = health.DescribeUsage(s.Usage)
	}
	for _, r := range g.replicas {
		out.Keys = out.Keys || p.cfg.Keys && r.Machine.Name == kv.Name
	}
	if g.statusAt.IsZero() {
		out.Leader, out.Old = s.Leader, v.Old
	} else if g.status.Leader != "" && !isLeaderLost(&g.status) {
		out.Leader = v.name(g.status.Leader)
	}
	if g.status.Term != 0 {
		out.Term = g.status.TermText(g.status.Term, p.cfg.TermText)
	}
	out.Eras = g.status.ErasText(g.status.SwitchProgress())
	if w := g.status.Switch; w != nil {
		out.Switching, out.Eras = true, g.status.SwitchReason()+": "+g.status.SwitchProgress()
		if w.Settings.Engine != g.status.Engine {
			out.Engine = g.status.Engine + " → " + w.Settings.Engine
		}
	}
	out.replicas(v, g)
	out.speed(v, g, a)
	return out
}

func (out *groupView) replicas(v *view, g *groupState) {
	from, to := uint64(math.MaxUint64), uint64(0)
	var lastSeen []service.ReplicaStatus
	for _, r := range g.replicas {
		lastSeen = append(lastSeen, r.ReplicaStatus)
		from = min(from, uint64(max(r.First, 1))-1, uint64(r.Snapshot))
		to = max(to, uint64(r.Last), uint64(r.Applied))
	}
	replicas := slices.Clone(g.status.Replicas)
	slices.SortFunc(replicas, func(a, b service.ReplicaStatus) int { return strings.Compare(v.name(a.Node), v.name(b.Node)) })
	for i := range replicas {
		now := &replicas[i]
		last, known := g.replicas[now.Node]
		r := replicaView{Name: v.name(now.Node), Leads: now.Role == "leader", Silent: !now.Reachable, Condition: string(now.Condition)}
		if r.Silent {
			r.Condition = string(service.Unreachable)
		}
		r.Bad = r.Condition != "" && r.Condition != string(service.Fit) && r.Condition != string(service.Capturing)
		if r.Condition == string(service.Fit) {
			r.Condition = "healthy"
		}
		if out.Old != "" {
			r.Condition, r.Detail, r.Leads, r.Silent, r.Bad = unknown, "was "+r.Condition, false, true, false
		}
		if !known {
			r.Words, r.Number = "this replica has not reported yet", unknown
			out.Replicas = append(out.Replicas, r)
			continue
		}
		r.Spans = bar(from, to, []mark{{"saved", uint64(last.Snapshot)}, {"applied", uint64(last.Applied)}, {"committed", uint64(last.Commit)}, {"stored", uint64(last.Last)}})
		r.Words = fmt.Sprintf("log positions of %s: snapshot at %s, applied up to %s, committed up to %s, stored up to %s",
			r.Name, count(uint64(last.Snapshot)), count(uint64(last.Applied)), count(uint64(last.Commit)), count(uint64(last.Last)))
		r.Number = count(last.Number)
		if behind := health.CommandsBehind(&last.ReplicaStatus, lastSeen); behind > 0 && r.Bad {
			r.Behind = english.Plural(int(behind), "command", "")
		}
		switch {
		case out.Old != "":
		case r.Silent:
			r.Detail = "for " + roughly(v.now.Sub(last.at))
		default:
			r.Detail = detail(now)
		}
		out.Replicas = append(out.Replicas, r)
	}
}

// detail says more about a replica that answers: mostly the state of its machine. There is room for few words.
func detail(r *service.ReplicaStatus) string {
	m := &r.Machine
	var words []string
	if r.Suffrage == "none" {
		words = append(words, "not a member")
	}
	if m.Halted != nil && m.State == "halted" {
		words = append(words, "halted at "+m.Halted.What())
	} else if m.State != "running" {
		words = append(words, "state machine "+m.State)
	}
	if m.SnapshotFailure != nil {
		words = append(words, "snapshots fail")
	}
	if m.Restarts > 0 {
		words = append(words, english.Plural(m.Restarts, "restart", ""))
	}
	return cmp.Or(strings.Join(words, ", "), "state machine running")
}

// speed fills in a group's current throughput and latency, and the charts of the last
// minute.
func (out *groupView) speed(v *view, g *groupState, a *axis) {
	rs := rates(g.numbers)
	out.RateTop, out.RateHalf = count(uint64(a.rate)), count(uint64(a.rate/2))
	out.RateLine, out.RateArea = a.rateLine(rs)
	out.Rate = "–"
	if n := len(g.numbers); n > 1 && out.Old == "" && v.now.Sub(g.numbers[n-1].at) < currentSpan {
		i := n - 2
		for i > 0 && v.now.Sub(g.numbers[i].at) < currentSpan {
			i--
		}
		if d := g.numbers[n-1].at.Sub(g.numbers[i].at).Seconds(); d > 0 {
			out.Rate = count(uint64(math.Round(float64(g.numbers[n-1].number-g.numbers[i].number) / d)))
		}
	}
	out.P50, out.P99 = "–", "–"
	if n := len(g.latencies); n > 0 && out.Old == "" && v.now.Sub(g.latencies[n-1].at) < 2*currentSpan {
		out.P50, out.P99 = short(g.latencies[n-1].p50), short(g.latencies[n-1].p99)
	}
	out.P50Line = a.latencyLine(g.latencies, func(d latencyAt) time.Duration { return d.p50 })
	out.P99Line = a.latencyLine(g.latencies, func(d latencyAt) time.Duration { return d.p99 })
	for power := a.high; power >= a.low; power-- {
		out.LatencyMarks = append(out.LatencyMarks, powerText(power))
		out.LatencyRules = append(out.LatencyRules, chartHeight*(a.high-power)/(a.high-a.low))
	}
	for _, c := range g.changes {
		began := c.At.Add(-c.Gap)
		if c.Before == "" || c.isSeamless() || !c.At.After(a.from) {
			continue
		}
		x, text := int(a.x(began)), fmt.Sprintf("%s took over from %s", v.name(c.Leader), v.name(c.Before))
		if c.Before == c.Leader {
			text = v.cause(&c)
		}
		out.Breaks = append(out.Breaks, breakView{x, max(2, int(a.x(c.At))-x), text})
	}
	least, most := math.Inf(1), 0.0
	for _, r := range rs {
		least, most = min(least, r.value), max(most, r.value)
	}
	out.RateWords = "no throughput measured yet"
	if len(rs) > 0 {
		out.RateWords = fmt.Sprintf("commands per second over the last minute: between %s and %s", count(uint64(least)), count(uint64(most)))
	}
	out.LatencyWords = fmt.Sprintf("latency over the last minute; the current median is %s, the 99th percentile %s", out.P50, out.P99)
	if len(g.latencies) == 0 {
		out.LatencyWords = "no commands in the last minute"
	}
}
