package replica

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

// ClockBound is how far a leader's clock may be behind the group's time, or differ from its
// peers' clocks.
const ClockBound = 500 * time.Millisecond

// restoreSetsBack is how far a group's time must be ahead of the cluster's for a restore to set it back.
// All replicas must agree on it, so another value needs a feature level.
const restoreSetsBack = 5 * time.Second

// now returns the cluster's time, and whether this replica may acknowledge requests.
func (c *GroupConfig) now() (time.Time, bool) { return c.ClusterTime(c.Now()) }

func (c *GroupConfig) isFenced() bool {
	_, ok := c.now()
	return !ok
}

// Time is the group's time, as far as this replica has applied the log.
func (g *Group) Time() time.Time {
	_, _, groupTime, _ := g.a.progress.Get()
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
func (c *GroupConfig) ownClock(groupTime time.Time) clockView {
	lag := groupTime.Sub(c.Now())
	if lag <= ClockBound || c.Identity.Name == service.SystemGroup { // the catalogue uses no time
		return clockView{}
	}
	if now, ok := c.now(); !ok || groupTime.Sub(now) <= ClockBound { // the node reports its clock itself
		return clockView{}
	}
	return clockView{
		warning: fmt.Sprintf("this node's clock is %s behind the group's time; check its time service. If it is right, an earlier leader's clock was ahead, and the group's time stands still for so long, or until a restore", lag.Round(time.Millisecond)),
		accepts: func(p service.ReplicaStatus) bool { return p.ClockAhead != nil && lag-*p.ClockAhead <= ClockBound },
	}
}

// clockAmongPeers compares a leader's clock with those of the other voters. The second result says whether
// there are enough to tell which is right.
func (c *GroupConfig) clockAmongPeers(s *engine.Status) (view clockView, majority bool) {
	var clocks health.Clocks
	for _, m := range s.Membership.Members {
		if m.ID == c.Self || m.Suffrage != engine.Voter {
			continue
		}
		if p, ok := c.peer(m.ID); ok && p.ClockAhead != nil {
			clocks.Others = append(clocks.Others, *p.ClockAhead)
		}
	}
	skew, majority := clocks.Skew()
	switch by := skew.Abs().Round(time.Millisecond); {
	case skew.Abs() <= ClockBound:
	case majority:
		view.warning = fmt.Sprintf("this node's clock differs from its peers' by %s; check its time service", by)
		view.accepts = func(p service.ReplicaStatus) bool {
			return p.ClockAhead != nil && (*p.ClockAhead-skew).Abs() <= ClockBound
		}
	default:
		view.warning = fmt.Sprintf("this node's clock and the other's differ by %s; check their time services", by)
	}
	return view, majority
}

// clockAgrees reports whether another replica's clock is not known to differ from this node's.
func clockAgrees(p service.ReplicaStatus) bool {
	return p.ClockAhead == nil || p.ClockAhead.Abs() <= ClockBound
}
