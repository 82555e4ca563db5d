package replica

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/digests"
	"github.com/diarchy/diarchy/framework/service"
)

// firstReportWithin is how long a new leader waits for a voter whose status it lacks. That voter's digest may decide between
// two others, and a dispute lasts until the next command. It is less than quietAfter, so a round follows soon.
const firstReportWithin = 2 * time.Second

// compareReplicas proposes a comparison if one is due.
func (l *leader) compareReplicas(ctx context.Context, s *engine.Status) {
	every := l.cfg.Limits.CompareEvery()
	if l.borrower.open.Load() > 0 { // a lender waits for the next point
		every = min(every, time.Second)
	}
	if time.Since(l.timers.comparedAt) >= every {
		if c := l.nextComparison(s); c != nil {
			l.timers.comparedAt = time.Now()
			l.propose(ctx, c.Encode())
		}
	}
}

// nextComparison collects the members' digests and returns the comparison to propose,
// nil if there is none.
func (l *leader) nextComparison(s *engine.Status) *digests.Comparison {
	own := l.compared.Load()
	if own == nil || l.cfg.PeerState == nil || l.isDistrusted() {
		return nil
	}
	if len(s.Membership.Members) < 2 && !l.handle.IsHealthy(patienceOfLeader) {
		return nil // no machine would execute the entry
	}
	members := l.collectDigests(s.Membership, own)
	_, number, _, _ := l.progress.Get()
	return digests.Next(own, members, number)
}

// logLastDigest lets a lone voter that is closing log the digest of its last command, so that its next replay can be
// compared to the end. One entry marks the point, and the next has its digest. Other groups go on without this replica.
func (g *Group) logLastDigest(ctx context.Context) {
	s, l := g.office.look()
	if l == nil || s.Membership.Voters() != 1 || g.consensus.volatile() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patienceOfLeader)
	defer cancel()
	for range 2 {
		c := l.nextComparison(&s)
		if c == nil {
			return
		}
		if _, err := g.proposer.controlUnchecked(ctx, c.Encode()); err != nil {
			return // the next replay has less to compare
		}
	}
}

func (l *leader) collectDigests(ms engine.Membership, own *service.DigestReport) []digests.Member {
	var members []digests.Member
	for _, m := range ms.Members {
		h := digests.Member{Node: m.ID, Voter: m.Suffrage == engine.Voter}
		if m.ID == l.cfg.Self {
			h.Report = own
		} else if p, ok := l.cfg.PeerState(m.ID); ok && p.Reachable {
			if h.Expected = makesProgress(&p.Machine); h.Expected {
				h.Report = p.Digests
			} else {
				h.NoMachine = true
			}
		} else {
			h.Expected = h.Voter && time.Since(l.began) < firstReportWithin
		}
		members = append(members, h)
	}
	return members
}
