package readquorum

import (
	"slices"
	"strings"
	"testing"
)

func group(self, voters string) *Group[string] {
	return &Group[string]{Self: self, Leader: "a", Term: 7, Voters: strings.Split(voters, "")}
}

func grant(g *Group[string], index uint64) Grant[string] {
	return Grant[string]{Leader: g.Leader, Term: g.Term, Index: index, Voters: g.Voters}
}

func expectAsked(t *testing.T, got []string, want string) {
	t.Helper()
	if strings.Join(got, "") != want {
		t.Errorf("asks %v, want %q", got, want)
	}
}

func expectConfirmed(t *testing.T, q *Rounds[string, int], wantRounds int, wantIndex uint64) {
	t.Helper()
	n, index := q.Confirmed()
	if n != wantRounds || index != wantIndex {
		t.Fatalf("%d rounds are confirmed at %d, want %d at %d", n, index, wantRounds, wantIndex)
	}
	q.Drop(n)
}

func TestNeedsIsExactlyEnough(t *testing.T) {
	for self, needs := range map[string][]int{"b": {0, 0, 0, 1, 1, 2}, "learner": {0, 1, 1, 2, 2, 3}} {
		for i, want := range needs {
			g, q := group(self, "abcdefg"[:i+2]), new(Rounds[string, int])
			if g.Needs() != want {
				t.Errorf("%s of %v needs %d voters, want %d", self, g.Voters, g.Needs(), want)
			}
			round := q.Begin(0)
			q.OnTerm(round, self, g.Term)
			q.OnTerm(round, g.Leader, g.Term) // it counts once
			q.OnGrant(round, grant(g, 3))
			for _, id := range g.Voters[len(g.Voters)-want:] {
				expectConfirmed(t, q, 0, 0)
				q.OnTerm(round, id, g.Term)
				q.OnTerm(round, id, g.Term)
			}
			expectConfirmed(t, q, 1, 3)
		}
	}
}

func TestResponsesServeEarlierRoundsOnly(t *testing.T) {
	g, q := group("learner", "abc"), new(Rounds[string, int])
	first, second, third, fourth := q.Begin(1), q.Begin(2), q.Begin(3), q.Begin(4)
	q.OnGrant(first, grant(g, 10))
	q.OnGrant(third, grant(g, 30))
	q.OnGrant(fourth, grant(g, 40))
	q.OnTerm(third, "b", g.Term)
	q.OnTerm(second, "b", g.Term) // overtaken
	expectConfirmed(t, q, 1, 10)
	expectConfirmed(t, q, 2, 30)
	expectConfirmed(t, q, 0, 0)
	q.OnGrant(first, Grant[string]{IsConfirmed: true}) // that round is closed
	expectConfirmed(t, q, 0, 0)
	q.OnGrant(fourth, Grant[string]{Index: 41, IsConfirmed: true})
	q.OnGrant(fourth, grant(g, 40))
	expectConfirmed(t, q, 1, 41)
}

func TestOtherTermsAndUnknownVotersConfirmNothing(t *testing.T) {
	g, q := group("learner", "abc"), new(Rounds[string, int])
	round := q.Begin(0)
	q.OnGrant(round, Grant[string]{Leader: g.Leader, Term: g.Term})
	expectConfirmed(t, q, 0, 0)
	q.OnGrant(round, grant(g, 1))
	q.OnTerm(round, "b", g.Term-1)
	q.OnTerm(round, "c", g.Term+1)
	expectConfirmed(t, q, 0, 0)
}

func TestNearestVotersAreAskedFirst(t *testing.T) {
	g, q := group("b", "abcde"), new(Rounds[string, int])
	begin := func(want string) uint64 {
		t.Helper()
		round := q.Begin(0)
		q.OnTerm(round, g.Self, g.Term)
		expectAsked(t, q.Nearest(g), want)
		return round
	}
	escalate := func(want string, wantLeader bool) {
		t.Helper()
		voters, leader := q.Escalate(g)
		if expectAsked(t, voters, want); leader != wantLeader {
			t.Errorf("asks the leader: %t", leader)
		}
	}
	round := begin("cde")
	escalate("", false)
	q.OnTerm(round, "c", g.Term-1)
	q.OnTerm(round, "e", g.Term)
	q.OnTerm(round, "d", g.Term)

	round = begin("e")
	escalate("cd", false)
	q.OnGrant(round, grant(g, 1))
	escalate("", true)
	escalate("", false)
	q.OnTerm(round, "d", g.Term)
	q.OnTerm(begin("d"), "d", g.Term)
	escalate("", true) // enough voters have responded, and no round was dropped

	g.Voters = slices.DeleteFunc(append(g.Voters, "f"), func(id string) bool { return id == "d" })
	if begin("e"); q.find("d") >= 0 {
		t.Error("a former voter is remembered")
	}
	g.Voters = g.Voters[:3]
	q.Drop(len(q.Open()))
	begin("")
	escalate("", false)
}
