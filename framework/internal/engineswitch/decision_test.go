package engineswitch

import (
	"reflect"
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
		r := judge(threeAndALearner, c.now, members(c.states), false, nameOf)
		if r.lacks != c.lacks || r.hopeless != c.hopeless {
			t.Errorf("%+v: got %+v", c, r)
		}
	}
}

func nameOf(id engine.NodeID) string { return string(id) }

func voters(ids string) (all []engine.Member) {
	for _, id := range ids {
		all = append(all, engine.Member{ID: engine.NodeID(id), Suffrage: engine.Voter})
	}
	return all
}

func TestWhatADecisionByAMajorityWaitsFor(t *testing.T) {
	for _, c := range []struct {
		before, after, joins, leaves string
		states                       string
		isPatient                    bool
		want                         readiness
	}{
		{"abc", "abc", "", "", "s-s", true, readiness{late: []engine.NodeID{"b"}}},
		{"abc", "abc", "", "", "sqs", true, readiness{late: []engine.NodeID{"b"}}},
		{"abc", "abc", "", "", "sws", false, readiness{late: []engine.NodeID{"b"}}},
		{"abc", "abc", "", "", "sws", true, readiness{lacks: "b has not started the new engine"}},
		{"abc", "abc", "", "", "s--", false, readiness{lacks: "c does not answer"}},
		{"abc", "abc", "", "", "sfs", false, readiness{lacks: "b cannot start the new engine: no disk", hopeless: true}},
		{"abd", "abc", "c", "d", "sfs", true, readiness{late: []engine.NodeID{"b"}}},
		{"abd", "abc", "c", "d", "ss-", false, readiness{lacks: "c does not answer"}},
		{"abd", "abc", "c", "d", "ffs", false, readiness{lacks: "a cannot start the new engine: no disk", hopeless: true}},
		{"abc", "abc", "c", "c", "sss", true, readiness{}},
		{"abc", "abcd", "d", "", "s--s", false, readiness{lacks: "c does not answer"}},
		{"abc", "ab", "", "c", "ss", true, readiness{}},
		{"b", "a", "a", "b", "s", false, readiness{lacks: "no member of the old era stays"}},
		{"abc", "abc", "c", "d", "sss", false, readiness{lacks: "the group's members have changed", hopeless: true}},
	} {
		w := &service.Switch{To: service.Era{ID: 7}, ByMajority: true, Members: voters(c.after), Joins: engine.NodeID(c.joins), Leaves: engine.NodeID(c.leaves)}
		got := judge(w, engine.Membership{Members: voters(c.before), Committed: true}, members(c.states), c.isPatient, nameOf)
		if got.lacks != "" {
			got.late = nil
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%+v: got %+v", c, got)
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

func TestEraOfTwoDoesNotNeedTheJoinersSnapshot(t *testing.T) {
	w := &service.Switch{To: service.Era{ID: 7}, Members: threeAndALearner.Members[:2], Joins: "b"}
	for states, want := range map[string][2]bool{"aa": {true, true}, "aw": {true, false}, "wa": {false, false}} {
		if majority, all := anchored(w, members(states)); [2]bool{majority, all} != want {
			t.Errorf("%s: a majority %t, all %t", states, majority, all)
		}
	}
}
