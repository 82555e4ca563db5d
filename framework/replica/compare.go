package replica

import (
	"context"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
)

// pointsBeforeForced limits how long a leader waits for a running replica that reports no
// digest. A point is a place in the log at which every replica keeps a digest (digest.go). After
// this number of points, the leader compares the digests of the other replicas without waiting any
// longer.
const pointsBeforeForced = 5

// memberReport is what a leader knows of one member's digests.
type memberReport struct {
	memberDigest
	report   *service.DigestReport // nil: no digests to compare
	expected bool                  // the member's machine runs, so a digest will follow
}

// compareReplicas proposes a comparison if one is due.
func (l *leader) compareReplicas(ctx context.Context, s *engine.Status) {
	if time.Since(l.timers.comparedAt) >= l.limits.CompareEvery() {
		if c := l.nextComparison(s); c != nil {
			l.timers.comparedAt = time.Now()
			l.propose(ctx, c.encode())
		}
	}
}

// nextComparison collects the members' digests and returns the comparison to propose,
// nil if there is none.
func (l *leader) nextComparison(s *engine.Status) *comparison {
	own := l.compared.Load()
	if own == nil || l.cfg.PeerState == nil || len(s.Membership.Members) < 2 || l.quarantined.Load() {
		return nil
	}
	members := l.collectDigests(s.Membership, own)
	c := &comparison{epoch: own.Epoch}
	disputed := own.Disputed() > 0
	for _, m := range members {
		// Do not reset the digests while replicas differ and no digest has a majority, because
		// the digests are the only evidence of the difference.
		c.restart = c.restart || m.report != nil && m.report.Blind && !disputed
	}
	c.choosePoint(own, members)
	if c.number == 0 && own.Right != 0 {
		c.addLateDigests(own, members)
	}
	_, number, _, _ := l.progress.get()
	if c.number == 0 && !c.restart && number == own.Marked {
		return nil
	}
	return c
}

func (l *leader) collectDigests(ms engine.Membership, own *service.DigestReport) []memberReport {
	var members []memberReport
	for _, m := range ms.Members[:min(len(ms.Members), comparedMax)] {
		h := memberReport{memberDigest: memberDigest{node: m.ID, voter: m.Suffrage == engine.Voter, word: digestMissing}}
		if m.ID == l.cfg.Self {
			h.report = own
		} else if p, ok := l.cfg.PeerState(m.ID); ok && p.Reachable {
			if h.expected = makesProgress(&p.Machine); h.expected {
				h.report = p.Digests
			} else {
				h.word = digestNoMachine
			}
		}
		if h.report != nil && h.report.Epoch != own.Epoch {
			h.report = nil
		}
		members = append(members, h)
	}
	return members
}

// choosePoint chooses the newest point for which every running replica has reported a
// digest. After pointsBeforeForced points without all digests, the digests of a
// majority are enough.
func (c *comparison) choosePoint(own *service.DigestReport, members []memberReport) {
	points := slices.DeleteFunc(slices.Clone(own.Points), func(p service.DigestPoint) bool { return p.Number <= own.Judged })
	for _, wait := range []bool{true, false} {
		for i := len(points) - 1; i >= 0; i-- {
			if digests, ok := digestsAt(members, points[i].Number, wait); ok {
				c.number, c.members = points[i].Number, digests
				return
			}
		}
		if len(points) < pointsBeforeForced {
			return
		}
	}
}

// addLateDigests adds the digests of replicas that had not reported when the last point
// was compared. It does not wait for the next point, because an idle group may reach no
// further point for a long time.
func (c *comparison) addLateDigests(own *service.DigestReport, members []memberReport) {
	for _, m := range members {
		s := own.Standing(m.node)
		if m.report == nil || s == nil || !s.Late() {
			continue
		}
		if digest, ok := m.report.DigestAt(own.Judged); ok {
			m.word, m.digest = digestKnown, digest
			c.number, c.members = own.Judged, append(c.members, m.memberDigest)
		}
	}
}

// digestsAt collects the members' digests of one point. It returns false if these digests
// cannot be compared yet: there are too few digests, or the parameter "wait" is true and a
// digest is still expected.
func digestsAt(members []memberReport, number uint64, wait bool) ([]memberDigest, bool) {
	var out []memberDigest
	voters, known, kinds := 0, 0, map[uint64]bool{}
	for _, m := range members {
		if m.report != nil {
			if digest, ok := m.report.DigestAt(number); ok {
				m.word, m.digest = digestKnown, digest
				kinds[digest] = true
			}
		}
		if m.word == digestMissing && m.expected && wait && !(m.report != nil && m.report.Blind) {
			return nil, false
		}
		if m.voter && m.word != digestNoMachine {
			voters++
			known += int(codec.BoolByte(m.word == digestKnown))
		}
		out = append(out, m.memberDigest)
	}
	return out, len(kinds) > 1 || known > 1 && 2*known > voters
}
