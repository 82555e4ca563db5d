package replica

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/health"
)

// Change carries out one step of a membership change, such as adding a learner. It must be
// called on the leader.
//   - A promotion waits until the replica has kept up for 2 s. If ctx ends first, the
//     error is ErrNotCaughtUp.
//   - A step that would leave no live quorum is refused.
//   - A new learner waits until it cannot replay commands that another build has answered.
//   - If force is true, none of these three rules applies.
//   - If the leader itself is to be removed or demoted, Change transfers leadership and
//     returns ErrNotLeader: the caller then asks the new leader.
//   - If the engine has fixed members, the error is ErrUnsupported.
func (g *Group) Change(ctx context.Context, c engine.Change, basedOn uint64, force bool) error {
	if err := g.consensus.checkChange(); err != nil {
		return err
	}
	s, l := g.leaderLoop.current()
	if l == nil {
		return NotLeader(s)
	}
	if basedOn == 0 {
		basedOn = s.Membership.ID // the change applies to the membership checked here
	}
	if basedOn != s.Membership.ID {
		return engine.ErrMembershipChanged
	}
	if err := checkChange(s.Membership, c); err != nil {
		return err
	}
	if !force && c.Op != engine.AddLearner {
		v, err := l.freshSurvey(ctx)
		if err == nil {
			err = cmp.Or(v.keepsQuorum(c), l.keepsATrustedVoter(s.Membership, c))
		}
		if err != nil {
			return err
		}
	}
	switch {
	case c.Op == engine.AddLearner && !force:
		if err := g.former.awaitCut(ctx, l, c.Node); err != nil {
			return err
		}
	case c.Op == engine.Promote && !force:
		if err := l.awaitCaughtUp(ctx, c.Node); err != nil {
			return err
		}
	case (c.Op == engine.Remove || c.Op == engine.Demote) && c.Node == g.cfg.Self:
		if err := l.stepDown(ctx); err != nil {
			return err
		}
		return NotLeader(g.consensus.status())
	}
	return g.consensus.change(ctx, c, basedOn)
}

// checkChange returns an error if a step makes no sense for a membership.
func checkChange(m engine.Membership, c engine.Change) error {
	have, member := m.Find(c.Node)
	switch {
	case c.Op == engine.AddLearner && member:
		return engine.ErrConflict.Because("node %s is a %s of this group already", c.Node, have.Suffrage)
	case c.Op != engine.AddLearner && !member:
		return engine.ErrNoSuchNode.Because("node %s is no member of this group", c.Node)
	case c.Op == engine.Promote && have.Suffrage == engine.Voter:
		return engine.ErrConflict.Because("node %s is a voter already", c.Node)
	case c.Op == engine.Demote && have.Suffrage == engine.Learner:
		return engine.ErrConflict.Because("node %s is a learner already", c.Node)
	case (c.Op == engine.Remove || c.Op == engine.Demote) && have.Suffrage == engine.Voter && m.Voters() == 1:
		return engine.ErrWouldLoseQuorum.Because("node %s is the group's only voter", c.Node)
	case c.Op < engine.AddLearner || c.Op > engine.Remove:
		return engine.ErrInvalid.Because("unknown membership step %d", c.Op)
	}
	return nil
}

// keepsQuorum refuses a step after which fewer than a majority of the voters would be live. It also
// refuses one that costs the group its majority of voters that keep up.
func (v *survey) keepsQuorum(c engine.Change) error {
	var voters, live, keepUp, keptUp int
	for _, m := range v.Membership.Members {
		stores := health.Stores(v.judged(m.ID).Condition)
		if m.Suffrage == engine.Voter && stores {
			keptUp++
		}
		if m.ID == c.Node && c.Op != engine.Promote || m.ID != c.Node && m.Suffrage != engine.Voter {
			continue
		}
		if voters++; v.cfg.hears(v.Peers, m.ID) {
			live++
		}
		if stores || m.ID == c.Node { // a promotion waits for that
			keepUp++
		}
	}
	const refusal = "after this step %d of %d voters would %s, fewer than a majority; --force does it anyway and may stop the group"
	switch {
	case live <= voters/2:
		return engine.ErrWouldLoseQuorum.Because(refusal, live, voters, "be live")
	case keepUp <= voters/2 && keptUp > v.Membership.Voters()/2:
		return engine.ErrWouldLoseQuorum.Because(refusal, keepUp, voters, "keep up")
	}
	return nil
}

// keepsATrustedVoter refuses to take the vote from the last live voter that is not quarantined. The
// others would serve nobody, and could not be rebuilt.
func (l *leader) keepsATrustedVoter(ms engine.Membership, c engine.Change) error {
	d := l.compared.Load()
	gone := l.cfg.Gone != nil && l.cfg.Gone(c.Node)
	if d == nil || c.Op != engine.Remove && c.Op != engine.Demote || d.Quarantined(c.Node) || gone {
		return nil
	}
	for _, m := range ms.Members {
		if m.Suffrage == engine.Voter && m.ID != c.Node && !d.Quarantined(m.ID) {
			return nil
		}
	}
	return engine.ErrConflict.Because("after this step every voter would be quarantined: run 'diarchy group rebuild' first; --force does it anyway")
}

// keptUpFor is how long a learner must have kept up before it is promoted.
const keptUpFor = 2 * time.Second

// awaitCaughtUp waits until a learner has worked for the time keptUpFor.
func (l *leader) awaitCaughtUp(ctx context.Context, id engine.NodeID) error {
	ticker := time.NewTicker(leadEvery)
	defer ticker.Stop()
	var since time.Time
	var begun engine.Position // the learner must get at least this far
	for {
		v, err := l.freshSurvey(ctx)
		if err != nil {
			return err
		}
		p := v.judged(id)
		why := "it has not kept up for " + keptUpFor.String() + " yet"
		switch {
		case !p.Condition.Works():
			since, why = time.Time{}, health.Describe(&p)
		case since.IsZero():
			since, begun = time.Now(), v.Status.Commit
		case time.Since(since) < keptUpFor:
		case l.cfg.PeerState != nil && p.Applied < begun:
			why = fmt.Sprintf("its machine has applied %d of %d", p.Applied, begun)
		default:
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return engine.ErrNotCaughtUp.Because("node %s cannot be promoted: %s", id, why)
		}
	}
}
