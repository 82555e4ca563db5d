package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// ClockBound is how far a leader's clock may be behind the group's time, or differ from its
// peers' clocks.
const ClockBound = 500 * time.Millisecond

// restoreSetsBack is how far a group's time must be ahead of the cluster's for a restore to set it back.
// All replicas must agree on it, so another value needs a feature level.
const restoreSetsBack = 5 * time.Second

// now returns the cluster's time, and whether this replica may acknowledge requests.
func (c *GroupConfig) now() (time.Time, bool) { return c.ClusterTime(c.Now()) }

// Time is the group's time, as far as this replica has applied the log.
func (g *Group) Time() time.Time {
	_, _, groupTime, _ := g.a.progress.get()
	return time.Unix(0, groupTime)
}

// clockView is the result of comparing this node's clock with the group's time, or with
// the clocks of the other voters.
type clockView struct {
	warning string
	// accepts reports whether another replica's clock is better. It is nil if no better
	// clock is known.
	accepts func(service.ReplicaStatus) bool
}

// ownClock compares this node's clock with the group's time.
func (g *Group) ownClock() clockView {
	_, _, groupTime, _ := g.a.progress.get()
	lag := time.Duration(groupTime - g.cfg.Now().UnixNano())
	if lag <= ClockBound || g.cfg.Identity.Name == service.SystemGroup { // the catalogue uses no time
		return clockView{}
	}
	if now, ok := g.cfg.now(); !ok || time.Duration(groupTime-now.UnixNano()) <= ClockBound { // the node reports its clock itself
		return clockView{}
	}
	return clockView{
		warning: fmt.Sprintf("this node's clock is %s behind the group's time; check its time service. If it is right, an earlier leader's clock was ahead, and the group's time stands still for so long, or until a restore", lag.Round(time.Millisecond)),
		accepts: func(p service.ReplicaStatus) bool { return p.ClockAhead != nil && lag-*p.ClockAhead <= ClockBound },
	}
}

// clockAmongPeers compares a leader's clock with those of the other voters. With three or
// more clocks, the median counts as correct. All replicas use the same rule, so that they
// do not pass leadership round in a circle. The second result says whether there are so many.
func (g *Group) clockAmongPeers(s engine.Status) (view clockView, majority bool) {
	if g.cfg.PeerState == nil {
		return clockView{}, false
	}
	ahead := []time.Duration{0} // this node's clock
	for _, m := range s.Membership.Members {
		if m.ID == g.cfg.Self || m.Suffrage != engine.Voter {
			continue
		}
		if p, ok := g.cfg.PeerState(m.ID); ok && p.ClockAhead != nil {
			ahead = append(ahead, *p.ClockAhead)
		}
	}
	slices.Sort(ahead)
	apart := ahead[len(ahead)-1] - ahead[0]
	middle := ahead[len(ahead)/2]
	switch {
	case len(ahead) == 2 && apart > ClockBound:
		view = clockView{warning: fmt.Sprintf("this node's clock and the other's differ by %s; check their time services", apart.Round(time.Millisecond))}
	case len(ahead) > 2 && middle.Abs() > ClockBound:
		view = clockView{
			warning: fmt.Sprintf("this node's clock differs from its peers' by %s; check its time service", middle.Abs().Round(time.Millisecond)),
			accepts: func(p service.ReplicaStatus) bool {
				return p.ClockAhead != nil && (*p.ClockAhead-middle).Abs() <= ClockBound
			},
		}
	}
	return view, len(ahead) > 2
}
