package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file decides whether a node's links are narrow, and who should lead in its place.
//
// Slow commits prove nothing: a slow disk, distance and overload cause them too. So a link is narrow only if
//   - a probe of many packets takes long, and longer than its round trips explain (Link.IsSlow). That excuses
//     distance. It also excuses most overload, because a queue lengthens the round trip;
//   - another link is ten times as wide. That excuses a network that is narrow everywhere.
//
// Overload can still pass both tests. The successor then passes them too, and only reports (HoldAfterGivingWay).

const (
	// SlowCommit is the time to commit from which a leader suspects its links, if that lasts for SlowCommitsFor.
	SlowCommit     = 100 * time.Millisecond
	SlowCommitsFor = 3 * time.Second
	// SlowProbe is the least time in which a probe can show that a link is narrow.
	SlowProbe = 200 * time.Millisecond
	// HoldAfterGivingWay is how long the others keep their leaderships after a node has given way for its links.
	HoldAfterGivingWay = 10 * time.Minute

	widerBy = 10
	// TCP carries windowMin bytes in a round trip even if it loses one packet in a hundred. A round trip counts
	// as windowTripMax at most for that, or the full queue of a very narrow link would excuse it.
	windowMin     = 10_000
	windowTripMax = 100 * time.Millisecond
)

// Link is a measurement of one direction between two nodes.
type Link struct {
	// RoundTrip is the least time of an empty call.
	RoundTrip time.Duration
	// Took is the least time of a call with so many Bytes, or its timeout.
	Bytes int
	Took  time.Duration
}

// Rate is in bytes a second. On a distant link it is less than the link could carry.
func (l Link) Rate() int64 { return int64(float64(l.Bytes) / max(l.Took, time.Microsecond).Seconds()) }

// IsSlow reports whether the probe has taken longer than distance explains.
func (l Link) IsSlow() bool {
	windows := min(l.RoundTrip, windowTripMax) * time.Duration(l.Bytes) / windowMin
	return l.Took >= SlowProbe && l.Took > l.RoundTrip+windows
}

func (l Link) isNarrowBeside(other Link) bool { return l.IsSlow() && other.Rate() >= widerBy*l.Rate() }

// Links has measurements by sender and receiver. Those that have failed are missing.
type Links map[engine.NodeID]map[engine.NodeID]Link

// Narrow returns a node's narrow links, or nil.
func (ls Links) Narrow(node engine.NodeID) *service.NarrowLinks {
	var widest Link
	for _, from := range ls {
		for _, l := range from {
			if l.Rate() > widest.Rate() {
				widest = l
			}
		}
	}
	found := &service.NarrowLinks{To: map[engine.NodeID]int64{}, Widest: widest.Rate()}
	for to, l := range ls[node] {
		if l.isNarrowBeside(widest) {
			found.To[to] = l.Rate()
		}
	}
	if len(found.To) == 0 {
		return nil
	}
	return found
}

// Successors returns the voters to which a leader should give way, the best first. There are none unless
// the leader needs a narrow link for a quorum.
func (ls Links) Successors(leader engine.NodeID, voters []engine.NodeID) (better []engine.NodeID) {
	own := ls.toQuorum(leader, voters)
	for _, id := range voters {
		if own.isNarrowBeside(ls.toQuorum(id, voters)) {
			better = append(better, id)
		}
	}
	slices.SortStableFunc(better, func(a, b engine.NodeID) int { return widestFirst(ls.toQuorum(a, voters), ls.toQuorum(b, voters)) })
	return better
}

// toQuorum returns the narrowest link that a leader needs for its best quorum; zero if too few were measured.
func (ls Links) toQuorum(leader engine.NodeID, voters []engine.NodeID) Link {
	var measured []Link
	for _, id := range voters {
		if l, ok := ls[leader][id]; ok {
			measured = append(measured, l)
		}
	}
	needed := quorum(len(voters)) - 1
	if needed == 0 || len(measured) < needed {
		return Link{}
	}
	slices.SortFunc(measured, widestFirst)
	return measured[needed-1]
}

func widestFirst(a, b Link) int { return cmp.Compare(b.Rate(), a.Rate()) }

// DescribeNarrow continues a sentence about a node with narrow links.
func DescribeNarrow(s *catalogue.State, n *service.NarrowLinks) string {
	var names []string
	var best int64
	for id, rate := range n.To {
		names, best = append(names, s.NameOf(id)), max(best, rate)
	}
	slices.Sort(names)
	text := fmt.Sprintf("has a slow link to %s: a probe got at most %s, and %s on another link",
		strings.Join(names, " and "), describeRate(best), describeRate(n.Widest))
	if n.Stays {
		return text + ". It keeps its leaderships, because another node has recently given up its own and that has not helped: " +
			"the load may be more than the network carries"
	}
	return text + "; check its network port, and what else uses it"
}

func describeRate(bytes int64) string {
	if bits := 8 * bytes; bits < 10e6 {
		return fmt.Sprintf("%d kbit/s", bits/1e3)
	}
	return fmt.Sprintf("%d Mbit/s", 8*bytes/1e6)
}
