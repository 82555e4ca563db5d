package raftengine

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/hashicorp/raft"
)

func (n *node) change(op engine.ChangeOp, member *node) {
	n.c.T.Helper()
	if err := n.E.Change(n.ctx(within), engine.Change{Op: op, Node: member.ID}, 0); err != nil {
		n.c.T.Fatal(err)
	}
}

func (n *node) isLeaving() bool { return candidate{n.E}.Members().IsLeaving(n.E.id) }

// withAndWithoutStock runs a test of a correctness fix in both configurations.
func withAndWithoutStock(t *testing.T, voters int, f func(t *testing.T, c *cluster)) {
	for _, stock := range []string{"false", "true"} {
		t.Run("stock="+stock, func(t *testing.T) {
			bubble(t, voters, func(t *testing.T, c *cluster) { f(t, c.option(stockOption, stock)) })
		})
	}
}

// addStarted starts a replica that has no log, with the options of the first one.
func (c *cluster) addStarted() *node {
	dir := ""
	if c.Nodes[0].Config.Dir != "" {
		dir = c.T.TempDir()
	}
	n := c.add(dir, nil)
	n.Config.Options = c.Nodes[0].Config.Options
	n.Start()
	return n
}

func TestVoterThatMissedAReplacementElectsTheNewMember(t *testing.T) {
	for name, knowsLearner := range map[string]bool{"unknown": false, "known as a learner": true} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutStock(t, 3, func(t *testing.T, c *cluster) {
				c.Start()
				l := c.Leader()
				away, replaced := c.Others(l)[0], c.Others(l)[1]
				fresh := c.addStarted()
				if knowsLearner {
					l.change(engine.AddLearner, fresh)
				}
				away.Host.UntilThrough(l.Write("before"))
				away.Stop()
				l.change(engine.AddLearner, fresh)
				l.change(engine.Promote, fresh)
				l.change(engine.Remove, replaced)
				replaced.Stop()
				l.Write("acknowledged")
				l.Stop()
				away.Start()
				away.Host.UntilThrough(c.Leader(fresh).Write("after"))
			})
		})
	}
}

// A log that is no later than a voter's own has no newer membership.
func TestOutsiderWithoutALaterLogRaisesNoTerm(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		f, outsider := c.Others(l)[0], c.addStarted()
		end := f.E.healer.LastEntry()
		req := &raft.RequestVoteRequest{RPCHeader: headerOf(outsider), Term: end.Term + 1, LastLogTerm: end.Term, LastLogIndex: end.Index, LeadershipTransfer: true}
		var resp raft.RequestVoteResponse
		if err := outsider.E.trans.net.RequestVote(f.E.id, raft.ServerAddress(f.ID), req, &resp); err != nil || resp.Granted || resp.Term != end.Term {
			t.Errorf("in term %d, the response is %+v, error %v", end.Term, resp, err)
		}
	})
}

// Only the leader and the leaving voter have the change when the leader stops. The other two are a majority of the new
// voters, but need a third vote by the membership that they know.
func TestLeavingVoterCampaignsForTheOthers(t *testing.T) {
	for name, op := range map[string]engine.ChangeOp{"demote": engine.Demote, "remove": engine.Remove} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutStock(t, 4, func(t *testing.T, c *cluster) {
				l := c.startAndWrite()
				leaving, staying := c.Others(l)[0], c.Others(l)[1:]
				for _, n := range staying {
					l.Faults.Cut(n.ID, streamnet.BothWays)
				}
				proposeChange(l.E.raft.Load(), engine.Change{Op: op, Node: leaving.ID}, 0)
				c.Until("it has the change", leaving.isLeaving)
				l.Cut()
				next := c.Leader(staying...)
				next.Write("after")
				if m := next.E.Status().Membership; !m.Committed || isVoter(configurationOf(m.Members), leaving.E.id) {
					t.Errorf("membership %+v", m)
				}
				c.expectStable(next, 10*time.Second)
			})
		})
	}
}

// A removed voter does not learn that its removal is committed.
func TestLeavingVoterLeavesALeaderAlone(t *testing.T) {
	bubble(t, 4, func(t *testing.T, c *cluster) {
		l := c.settled()
		removed := c.Others(l)[0]
		l.change(engine.Remove, removed)
		c.Until("it has the change", removed.isLeaving)
		term := removed.E.Status().Term
		c.expectStable(l, 10*time.Second)
		if s := removed.E.Status(); s.Term != term || s.Role != engine.RoleLearner {
			t.Errorf("it was in term %d, and is %s in term %d", term, s.Role, s.Term)
		}
	})
}

// The other two voters would grant their pre-votes, but cannot reach each other.
func TestLearnerDoesNotCampaign(t *testing.T) {
	bubble(t, 4, func(t *testing.T, c *cluster) {
		l := c.settled()
		demoted, voters := c.Others(l)[0], c.Others(l)[1:]
		l.change(engine.Demote, demoted)
		demoted.Host.UntilThrough(l.Write("after the change"))
		voters[0].Faults.Cut(voters[1].ID, streamnet.BothWays)
		l.Stop()
		checkNobodyLeads(t, "although its demotion is committed", demoted)
	})
}
