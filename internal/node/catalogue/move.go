package catalogue

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// A Move takes a replica of a group from one node to another. The catalogue has it from before its
// first step until after its last, and a group has one at most. So two moves cannot count on the
// same new replica, and any node can finish a move that another has begun. Package plan has the steps.
type Move struct {
	// ID is a random number from the proposer.
	ID engine.UUID `json:"id"`
	// From is "" if the move only adds a replica, and To is "" if it only removes one. If both are
	// the same, a replica that has failed is replaced by an empty one on its node.
	From engine.NodeID `json:"from,omitempty"`
	To   engine.NodeID `json:"to,omitempty"`
	// Vote: the new replica is to be a voter.
	Vote bool `json:"vote,omitempty"`
	// Second is a learner that gets its vote together with To. If it cannot, To gives its own back.
	Second engine.NodeID `json:"second,omitempty"`
	// Planned: the cluster has chosen the move, and no operator. Auto: none has asked for it either.
	Planned bool `json:"planned,omitempty"`
	Auto    bool `json:"auto,omitempty"`
	// Sites: the cluster's sites call for the move. If it moves a vote, From stays as a learner.
	Sites bool `json:"sites,omitempty"`
	// Ties: an operator has chosen the new voter, so the finished move ties the group.
	Ties bool `json:"ties,omitempty"`
	// Force: the operator accepts steps that endanger the quorum.
	Force bool `json:"force,omitempty"`
	// Added: To had no replica before the move.
	Added bool `json:"added,omitempty"`
	// Cleared and Back: the move has reached the stage of that name.
	Cleared bool `json:"cleared,omitempty"`
	Back    bool `json:"back,omitempty"`
}

// InPlace reports whether the new replica is on the node of the old one.
func (m *Move) InPlace() bool { return m.From == m.To }

// Promotes reports whether the move only gives learners a vote.
func (m *Move) Promotes() bool { return m.From == "" && m.Vote && m.Planned }

// Demotes reports whether the old replica stays as a learner.
func (m *Move) Demotes() bool { return m.Sites && m.Vote }

// HeedsTie reports whether a tie of the group forbids the move.
func (m *Move) HeedsTie(s *State) bool {
	return m.Planned && (!m.Sites || m.Vote && s.SiteOf(m.From) != Out)
}

// Targets returns To, and Second if there is one.
func (m *Move) Targets() []engine.NodeID {
	if m.Second == "" {
		return []engine.NodeID{m.To}
	}
	return []engine.NodeID{m.To, m.Second}
}

// A Stage is a point in a move that changes the catalogue.
type Stage string

// The stages. Reaching one twice, or after its move has ended, changes nothing.
const (
	Cleared   Stage = "cleared"   // in place: the node is to set the failed replica aside
	Refilled  Stage = "refilled"  // in place: the node is to start the new replica
	Back      Stage = "back"      // the move is given up, and is to be undone
	Finished  Stage = "finished"  // the new replica has taken the old one's place
	Abandoned Stage = "abandoned" // the move has been undone
)

// applyMove executes the commands of this file.
func (s *State) applyMove(g *Group, c Command) error {
	switch {
	case c.Op == OpVote:
		if g.setVote(c.Target, !c.Cancel) {
			s.tie(g)
		}
		return nil
	case c.Move == nil:
		return engine.ErrInvalid.Because("%s names no move", c.Op)
	case c.Op == OpMove:
		return s.beginMove(g, *c.Move, c.Nodes)
	case g.Move == nil || g.Move.ID != c.Move.ID:
		return nil
	case g.Switch != nil && g.Switch.ChangesMembers() && c.Stage != Back: // both eras need their replicas until it ends
		return g.checkNoSwitch()
	}
	return s.reach(g, c.Stage, c.Move.Vote)
}

func (s *State) beginMove(g *Group, m Move, placed []engine.NodeID) error {
	if s.FeatureLevel() < level.Rebalancing {
		m.Second, m.Planned, m.Auto, m.Ties, m.Sites = "", false, false, false, false // old logs must replay without them
	}
	switch {
	case g.Move != nil && g.Move.ID == m.ID:
		return nil
	case g.Move != nil || !slices.Equal(g.Placed, placed):
		return engine.ErrChangeInProgress.Because("another change of group %q came first", g.Name)
	case g.Switch != nil:
		return g.checkNoSwitch()
	case g.HasFixedMembers(s):
		return g.CheckMembersCanChange(s)
	case g.ChangesByEras(s) && m.To != "" && !m.Vote:
		return g.CheckHasLearners(s)
	case g.Survivors != nil:
		return engine.ErrChangeInProgress.Because("group %q is being taken over", g.Name)
	case m.From == "" && m.To == "":
		return engine.ErrInvalid.Because("a move needs a node")
	case m.HeedsTie(s) && g.IsTied(), m.Auto && !s.AutoMoves:
		return engine.ErrChangeInProgress.Because("an operator has meanwhile kept the cluster from moving group %q", g.Name)
	}
	m.Added, m.Cleared, m.Back = m.To != "" && !slices.Contains(g.Placed, m.To), false, false
	if m.Added {
		if err := s.placeOne(g, Command{Target: m.To}); err != nil {
			return err
		}
		g.Learners = service.SortedIDs(append(g.Learners, m.To))
	}
	g.Move = &m
	return nil
}

// reach takes a group's move to a stage. The parameter "votes" says whether the new replica of a
// finished move is a voter.
func (s *State) reach(g *Group, stage Stage, votes bool) error {
	m := *g.Move // earlier states share the original
	g.Move = &m
	switch stage {
	case Cleared:
		if m.InPlace() && !m.Cleared && len(g.Placed) > 1 {
			m.Cleared, g.Placed, g.Founders = true, without(g.Placed, m.To), without(g.Founders, m.To)
		}
	case Back:
		m.Back = true
	case Refilled:
		s.refill(g)
	case Abandoned:
		s.refill(g)                                        // the vote is still owed, and a drain can move it
		if m.Cleared && !slices.Contains(g.Placed, m.To) { // its node has left
			g.Lost++
		}
		if g.Move = nil; m.Added || !slices.Contains(g.Placed, m.To) {
			s.unplace(g, m.To)
		}
	case Finished:
		if g.ChangesByEras(s) && !m.Planned && (m.From == "" || m.To == "" && m.Ties) {
			g.finishOperatorsChange(s, &m)
			break
		}
		before := len(g.Voters())
		if g.Move = nil; votes {
			g.Learners = without(without(g.Learners, m.To), m.Second)
		}
		if m.Promotes() || m.To == "" {
			s.noteGrowth(g)
		}
		if m.Ties {
			s.tie(g)
		}
		if m.Demotes() {
			g.setVote(m.From, false)
		} else if !m.InPlace() {
			s.unplace(g, m.From)
		}
		s.noteVacancies(g, &m, before)
	default:
		return engine.ErrInvalid.Because("unknown stage %q of a move", stage)
	}
	return nil
}

// finishOperatorsChange ends a move that stands for 'group promote' or 'group remove', as OpVote or OpUnplace would.
func (g *Group) finishOperatorsChange(s *State, m *Move) {
	g.Move = nil
	if m.From != "" {
		s.tie(g)
		s.unplace(g, m.From)
	} else if g.setVote(m.To, true) {
		s.tie(g)
	}
}

func (s *State) refill(g *Group) {
	if m := g.Move; m.Cleared && s.Node(m.To) != nil {
		g.Placed = service.SortedIDs(append(g.Placed, m.To))
	}
}

// unplace takes a replica from a node, unless it is the group's last.
func (s *State) unplace(g *Group, id engine.NodeID) {
	if len(g.Placed) > 1 || !slices.Contains(g.Placed, id) {
		g.Placed, g.Founders, g.Learners = without(g.Placed, id), without(g.Founders, id), without(g.Learners, id)
	}
	s.dropFormer(id)
}

func without(ids []engine.NodeID, id engine.NodeID) []engine.NodeID {
	return slices.DeleteFunc(ids, func(x engine.NodeID) bool { return x == id })
}

// setVote records that an operator has promoted or demoted a replica. It reports whether that was a choice: it
// has changed something, and does not just give the group a vote back that it has lost.
func (g *Group) setVote(id engine.NodeID, votes bool) (chosen bool) {
	switch isLearner := slices.Contains(g.Learners, id); {
	case votes && isLearner:
		if chosen = g.Lost+g.Vacant == 0; g.Lost == 0 {
			g.Vacant = max(0, g.Vacant-1)
		}
		g.Learners, g.Lost = without(g.Learners, id), max(0, g.Lost-1)
	case !votes && slices.Contains(g.Placed, id):
		chosen = !isLearner
		g.Learners = service.SortedIDs(append(g.Learners, id))
	}
	return chosen
}

// votesOwed is how many voters a group was created with, less those that operators have given up.
func (g *Group) votesOwed() int {
	votes := len(g.Placed) - len(g.Learners) + g.Lost
	if m := g.Move; m != nil && m.Cleared && !slices.Contains(g.Placed, m.To) {
		votes++
	}
	return min(votes, g.Replicas)
}

// WantedVoters is how many voters a group should have at least, and the cluster has nodes for. Below
// level.Moves the catalogue does not know which learners are meant to be, so all of the group's count.
func (s *State) WantedVoters(g *Group, members engine.Membership) int {
	nodes := 0
	for i := range s.Nodes {
		n := &s.Nodes[i]
		counts := slices.Contains(g.Placed, n.ID) && (n.Site == Active || !slices.Contains(g.Learners, n.ID))
		if n.MayVote() || n.Former == "" && counts {
			nodes++
		}
	}
	if s.FeatureLevel() < level.Moves {
		return min(nodes, g.Replicas, len(g.Placed)-len(members.Members)+members.Voters())
	}
	return min(nodes, g.votesOwed())
}
