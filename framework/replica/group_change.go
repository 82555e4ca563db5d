package replica

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Change carries out one step of a membership change, such as adding a learner. It must be
// called on the leader.
//   - A promotion waits until the replica has kept up for 2 s. If ctx ends first, the
//     error is ErrNotCaughtUp.
//   - A step that would leave no live quorum is refused.
//   - If force is true, neither of these two rules applies.
//   - If the leader itself is to be removed or demoted, Change transfers leadership and
//     returns ErrNotLeader: the caller then asks the new leader.
func (g *Group) Change(ctx context.Context, c engine.Change, basedOn uint64, force bool) error {
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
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
	if !force {
		if err := cmp.Or(g.keepsQuorum(s, c), g.keepsATrustedVoter(s, c)); err != nil {
			return err
		}
	}
	switch {
	case c.Op == engine.Promote && !force:
		if err := g.awaitCaughtUp(ctx, c.Node); err != nil {
			return err
		}
	case (c.Op == engine.Remove || c.Op == engine.Demote) && c.Node == g.cfg.Self:
		if err := g.consensus.transfer(ctx, ""); err != nil {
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

// ContactBound is the longest silence after which a voter still counts as live.
const ContactBound = 3 * time.Second

// keepsQuorum refuses a step after which fewer than a majority of the voters
// would be live.
func (g *Group) keepsQuorum(s engine.Status, c engine.Change) error {
	live, voters := 0, 0
	count := func(id engine.NodeID) {
		voters++
		if id == g.cfg.Self || contactedRecently(s.Peers, id) {
			live++
		}
	}
	for _, m := range s.Membership.Members {
		if m.Suffrage == engine.Voter && !(m.ID == c.Node && (c.Op == engine.Remove || c.Op == engine.Demote)) {
			count(m.ID)
		}
	}
	if c.Op == engine.Promote {
		count(c.Node)
	}
	if live < voters/2+1 {
		return engine.ErrWouldLoseQuorum.Because("after this step %d of %d voters would be live, fewer than a majority; --force does it anyway and may stop the group", live, voters)
	}
	return nil
}

// keepsATrustedVoter refuses to take the vote from the last live voter that is not quarantined. The
// others would serve nobody, and could not be rebuilt.
func (g *Group) keepsATrustedVoter(s engine.Status, c engine.Change) error {
	d := g.a.compared.Load()
	gone := g.cfg.Gone != nil && g.cfg.Gone(c.Node)
	if d == nil || c.Op != engine.Remove && c.Op != engine.Demote || d.Quarantined(c.Node) || gone {
		return nil
	}
	for _, m := range s.Membership.Members {
		if m.Suffrage == engine.Voter && m.ID != c.Node && !d.Quarantined(m.ID) {
			return nil
		}
	}
	return engine.ErrConflict.Because("after this step every voter would be quarantined: run 'diarchy group rebuild' first; --force does it anyway")
}

func contactedRecently(peers []engine.PeerProgress, id engine.NodeID) bool {
	for _, p := range peers {
		if p.Node == id {
			return !p.Contact.IsZero() && time.Since(p.Contact) < ContactBound
		}
	}
	return false
}

// keptUpFor is how long a learner must have kept up before it is promoted.
const keptUpFor = 2 * time.Second

// awaitCaughtUp waits until a learner has kept up with the leader for the time keptUpFor. At
// each check, the learner must have all entries that the leader's log had at the previous check.
// If the group can ask for the state of the learner's machine, the machine must be running. It
// must also have applied everything that was in the log when the learner began to keep up.
func (g *Group) awaitCaughtUp(ctx context.Context, id engine.NodeID) error {
	ticker := time.NewTicker(leadEvery)
	defer ticker.Stop()
	var since time.Time
	var begun engine.Position
	target := g.consensus.status().Last
	for {
		s := g.consensus.status()
		if s.Role != engine.RoleLeader {
			return NotLeader(s)
		}
		why := g.behind(s, id, target)
		switch {
		case why != "":
			since = time.Time{}
		case since.IsZero():
			since, begun = time.Now(), s.Last
		case time.Since(since) >= keptUpFor:
			if why = g.unapplied(id, begun); why == "" {
				return nil
			}
		}
		target = s.Last // the learner must have this entry at the next check
		select {
		case <-ticker.C:
		case <-ctx.Done():
			if why == "" {
				why = "it has not kept up for " + keptUpFor.String() + " yet"
			}
			return engine.ErrNotCaughtUp.Because("node %s cannot be promoted: %s", id, why)
		}
	}
}

// unapplied describes how far a learner's machine is behind, "" if it is up to date.
func (g *Group) unapplied(id engine.NodeID, bound engine.Position) string {
	if g.cfg.PeerState == nil {
		return ""
	}
	if r, ok := g.cfg.PeerState(id); ok && r.Applied < bound {
		return fmt.Sprintf("its machine has applied %d of %d", r.Applied, bound)
	}
	return ""
}

// The method "behind" describes why a learner cannot be promoted yet, "" if it can.
func (g *Group) behind(s engine.Status, id engine.NodeID, target engine.Position) string {
	for _, p := range s.Peers {
		if p.Node != id {
			continue
		}
		switch {
		case p.Contact.IsZero():
			return "it has never answered"
		case time.Since(p.Contact) > ContactBound:
			return "it has not answered for " + time.Since(p.Contact).Round(time.Second).String()
		case p.Match < target:
			return "its log is behind"
		}
		if g.cfg.PeerState == nil {
			return ""
		}
		switch r, ok := g.cfg.PeerState(id); {
		case !ok || !r.Reachable:
			return "its state is not known"
		case r.Machine.State != phaseRunning.String():
			return "its machine is " + r.Machine.State
		}
		return ""
	}
	return "it is not known to the leader yet"
}
