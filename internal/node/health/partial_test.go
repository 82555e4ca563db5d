package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestAdviceForAPartialEngineCanBeFollowed(t *testing.T) {
	for _, x := range []struct {
		picture string
		edit    edit
		says    string
	}{
		{"Lfx", nil, "stop its writers, run 'diarchy group snapshot save g FILE', restore that into a new group, and destroy this one"},
		{"Lf-", takenOver("disk"), "run 'diarchy group snapshot save g FILE'"},
		{"Lfx", func(s *catalogue.State, _ Reports) { s.Groups[0].System = true }, "restore a backup into a new cluster"},
		{"Lfx", ofC(func(s *service.ReplicaStatus) { s.Err = NoEngine }), "start the node with a binary that has the engine"},
		{"Lf", func(s *catalogue.State, _ Reports) { s.Groups[0].Replicas, s.Groups[0].Lost = 3, 1 }, "see 'diarchy group engine --help'"},
		{"Lff", func(s *catalogue.State, _ Reports) { s.Standby, s.Nodes[4].Site = []string{"x"}, catalogue.Standby }, "see 'diarchy group engine --help'"},
		{"Hff", nil, "restart node n1 to force an election"},
	} {
		s, rs := state(len(x.picture)), reports(x.picture)
		s.Groups[0].Engine, s.Level = "paxos", level.MembersByEras-1
		s.Nodes[0].Compiled = &catalogue.Compiled{
			Engines: []string{"paxos"}, Partial: map[string]catalogue.Restrictions{"paxos": {FixedMembers: true, NoTransfer: true}},
		}
		if x.edit != nil {
			x.edit(s, rs)
		}
		text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n")
		isImpossible := strings.Contains(text, "group replace") || strings.Contains(text, "add-learner") || strings.Contains(text, "rebalance")
		if isImpossible || !strings.Contains(text, x.says) {
			t.Errorf("%s: want %q, got %s", x.picture, x.says, text)
		}
	}
}

func TestAdviceForFixedMembersIsNotMergedWithOthers(t *testing.T) {
	gone := func(group, advice string) service.Problem {
		return service.Problem{Name: "gone", Node: "n3", Groups: []string{group}, Text: advice}
	}
	got := merge([]service.Problem{gone("p", "restore"), gone("r", "refill"), gone("system", "refill")}, []service.GroupSummary{{Name: "p", FixedMembers: true}})
	if len(got) != 2 || got[1].Text != "refill" || len(got[1].Groups) != 2 {
		t.Errorf("merged to %+v", got)
	}
}
