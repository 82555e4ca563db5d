package engineswitch

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

var threeAndALearner = &service.Switch{To: service.Era{ID: 7}, Members: []engine.Member{
	{ID: "a", Suffrage: engine.Voter}, {ID: "b", Suffrage: engine.Voter}, {ID: "c", Suffrage: engine.Voter}, {ID: "d", Suffrage: engine.Learner},
}}

// members reads one letter for each member: started the engine, anchored, waiting, failed, quarantined, or silent (-).
func members(states string) map[engine.NodeID]memberEra {
	kinds := map[rune]memberEra{
		's': {EraStatus: service.EraStatus{Next: 7}}, 'a': {EraStatus: service.EraStatus{ID: 7, Anchored: true}},
		'w': {}, 'f': {EraStatus: service.EraStatus{NextErr: "no disk"}}, 'q': {quarantined: true},
	}
	out := map[engine.NodeID]memberEra{}
	for i, letter := range states {
		if m, answers := kinds[letter]; answers {
			out[threeAndALearner.Members[i].ID] = m
		}
	}
	return out
}

func TestWhatADecisionWaitsFor(t *testing.T) {
	same := engine.Membership{Members: threeAndALearner.Members, Committed: true}
	for _, c := range []struct {
		now           engine.Membership
		states, lacks string
		hopeless      bool
	}{
		{same, "ssss", "", false},
		{same, "sssw", "d has not started the new engine", false},
		{same, "s-ss", "b does not answer", false},
		{same, "s-fs", "c cannot start the new engine: no disk", true},
		{same, "sqss", "b cannot start the new engine: it is quarantined", true},
		{engine.Membership{Members: same.Members}, "ssss", "a change of members is under way", false},
		{engine.Membership{Members: same.Members[:3], Committed: true}, "ssss", "the group's members have changed", true},
	} {
		lacks, hopeless := unprepared(threeAndALearner, c.now, members(c.states), func(id engine.NodeID) string { return string(id) })
		if lacks != c.lacks || hopeless != c.hopeless {
			t.Errorf("%+v: got %q, hopeless %t", c, lacks, hopeless)
		}
	}
}

func TestWhenTheOldEraMayGo(t *testing.T) {
	for states, want := range map[string][2]bool{
		"aaaa": {true, true}, "aaaw": {true, false}, "aawa": {true, false}, "aa-q": {true, true}, "a--a": {false, true}, "awwa": {false, false},
	} {
		if majority, all := anchored(threeAndALearner, members(states)); [2]bool{majority, all} != want {
			t.Errorf("%s: a majority %t, all %t", states, majority, all)
		}
	}
}
