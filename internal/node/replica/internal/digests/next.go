package digests

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// pointsBeforeForced limits how long a leader waits for a running replica that reports no
// digest. A point is a place in the log at which every replica keeps a digest. After
// this number of points, the leader compares the digests of the other replicas without waiting any
// longer.
const pointsBeforeForced = 5

// A Member is what a leader knows of one member's digests.
type Member struct {
	Node   engine.NodeID
	Voter  bool
	Report *service.DigestReport // nil: no digests to compare
	// Expected is true if the member's machine runs, so that a digest will follow, and NoMachine if it does not.
	// Neither is true if that is not known, except that a new leader expects every voter at first.
	Expected, NoMachine bool
}

// digestAt returns the member's digest of a point.
func (m *Member) digestAt(number uint64) memberDigest {
	d := memberDigest{node: m.Node, voter: m.Voter, word: digestMissing}
	if m.NoMachine {
		d.word = digestNoMachine
	} else if m.Report != nil {
		if digest, ok := m.Report.DigestAt(number); ok {
			d.word, d.digest = digestKnown, digest
		}
	}
	return d
}

// Next returns the comparison that a leader should propose, nil if there is none. It gets the leader's own report, and
// the number of its last command. It may modify the members.
func Next(own *service.DigestReport, members []Member, number uint64) *Comparison {
	members = members[:min(len(members), comparedMax)]
	c := &Comparison{Epoch: own.Epoch}
	disputed := slices.ContainsFunc(own.Standings, func(s service.Standing) bool { return s.Disputed != 0 && s.Differs == 0 })
	for i, m := range members {
		if m.Report != nil && m.Report.Epoch != own.Epoch {
			members[i].Report = nil
		} else if m.Report != nil && m.Report.Blind && !disputed {
			// Do not reset the digests while replicas differ and no digest has a majority, because
			// the digests are the only evidence of the difference.
			c.Restart = true
		}
	}
	c.choosePoint(own, members)
	c.withholdLoneVote(own)
	if _, decided, differ := (&State{DigestReport: *own}).majority(c); differ && !decided {
		c.Restart = false // this comparison begins a dispute
	}
	if c.Number == 0 && own.Right != 0 {
		c.addLateDigests(own, members)
	}
	if c.Number == 0 && !c.Restart && number == own.Marked {
		return nil
	}
	return c
}

// Outvoted returns a disputed replica against which a majority has formed since the last comparison, or "". A group
// whose voters disagree executes no commands, so no later comparison would count a voter that has returned.
func Outvoted(own *service.DigestReport, members []Member) engine.NodeID {
	d, c := State{DigestReport: *own}, Comparison{Number: own.Judged}
	for _, m := range members {
		if m.Report != nil && m.Report.Epoch != own.Epoch {
			m.Report = nil
		}
		c.members = append(c.members, m.digestAt(own.Judged))
	}
	right, decided, _ := d.majority(&c)
	if !decided || d.holdersOf(right, &c) < 2 {
		return ""
	}
	for _, m := range c.members {
		s := own.Standing(m.node)
		hasAgreed := m.word == digestKnown && m.digest == right // its standing may be from an earlier point
		if s != nil && s.Disputed != 0 && s.Differs == 0 && s.Digest != right && !hasAgreed {
			return m.node
		}
	}
	return ""
}

// holdersOf counts the members that have a digest in a comparison, and whose digests count.
func (d *State) holdersOf(digest uint64, c *Comparison) (n int) {
	for _, m := range c.members {
		if m.word == digestKnown && m.digest == digest && !d.ignores(m.node, c.Number) {
			n++
		}
	}
	return n
}

// choosePoint chooses the newest point for which every running replica has reported a
// digest. After pointsBeforeForced points without all digests, the digests of a
// majority are enough.
func (c *Comparison) choosePoint(own *service.DigestReport, members []Member) {
	points := slices.DeleteFunc(slices.Clone(own.Points), func(p service.DigestPoint) bool { return p.Number <= own.Judged })
	for _, wait := range []bool{true, false} {
		for i := len(points) - 1; i >= 0; i-- {
			if digests, ok := digestsAt(members, points[i].Number, wait); ok {
				c.Number, c.members = points[i].Number, digests
				return
			}
		}
		if len(points) < pointsBeforeForced {
			return
		}
	}
}

// withholdLoneVote turns a difference into a dispute if the majority is a single replica, such as a group's only voter: the
// fault may be its own. It does so by leaving the entry without voters, which every release executes alike.
func (c *Comparison) withholdLoneVote(own *service.DigestReport) {
	d := State{DigestReport: *own}
	right, decided, differ := d.majority(c)
	if decided && differ && d.holdersOf(right, c) == 1 {
		for i := range c.members {
			c.members[i].voter = false
		}
	}
}

// addLateDigests adds the digests of replicas that had not reported when the last point
// was compared. It does not wait for the next point, because an idle group may reach no
// further point for a long time. But a digest that differs from a single replica's does wait, because it could only lose.
func (c *Comparison) addLateDigests(own *service.DigestReport, members []Member) {
	holders := 0
	for _, s := range own.Standings {
		if s.Agreed == own.Judged {
			holders++
		}
	}
	for _, m := range members {
		s, d := own.Standing(m.Node), m.digestAt(own.Judged)
		if s != nil && s.Late() && d.word == digestKnown && (d.digest == own.Right || holders > 1) {
			c.Number, c.members = own.Judged, append(c.members, d)
		}
	}
}

// digestsAt collects the members' digests of one point. It returns false if these digests
// cannot be compared yet: there are too few digests, or the parameter "wait" is true and a
// digest is still expected.
func digestsAt(members []Member, number uint64, wait bool) ([]memberDigest, bool) {
	var out []memberDigest
	voters, known, kinds := 0, 0, map[uint64]bool{}
	for _, m := range members {
		d := m.digestAt(number)
		if d.word == digestKnown {
			kinds[d.digest] = true
		}
		if d.word == digestMissing && m.Expected && wait && !(m.Report != nil && m.Report.Blind) {
			return nil, false
		}
		if d.voter && d.word != digestNoMachine {
			voters++
			known += int(codec.BoolByte(d.word == digestKnown))
		}
		out = append(out, d)
	}
	// A lone voter has nobody to differ from, but its replays need its digests in the log (see Audit).
	lone := !slices.ContainsFunc(out, func(d memberDigest) bool { return d.voter && d.word != digestKnown }) && known == 1
	return out, len(kinds) > 1 || lone || known > 1 && 2*known > voters
}
