package plan

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

type move = catalogue.Move

func ids(letters string) (out []engine.NodeID) {
	for _, c := range letters {
		out = append(out, engine.NodeID(c))
	}
	return out
}

// draw returns a group that should have three voters, with a letter for each of the nodes a to f:
//
//	L leader   v voter   x stopped voter   l learner   b learner that is behind
//	p placed, but no member   u the same, and unreachable   . no replica
func draw(picture string) Group {
	g := Group{State: &catalogue.State{Format: catalogue.Format, Level: level.Moves}, Group: new(catalogue.Group), Status: new(service.GroupStatus)}
	for _, id := range ids("abcdef") {
		g.State.Nodes = append(g.State.Nodes, catalogue.Node{ID: id, Name: string(id)})
	}
	gs := g.Status
	for i, c := range picture {
		if c == '.' {
			continue
		}
		r := service.ReplicaStatus{Node: g.State.Nodes[i].ID, Reachable: true, Condition: service.Fit}
		switch c {
		case 'L':
			gs.Leader, r.Role = r.Node, engine.RoleLeader.String()
		case 'x':
			r.Err, r.Condition = "broken", service.Stopped
		case 'b':
			r.Condition = service.Behind
		case 'u':
			r.Reachable, r.Condition = false, service.Unreachable
		}
		switch c {
		case 'L', 'v', 'x':
			gs.Membership.Members = append(gs.Membership.Members, engine.Member{ID: r.Node, Suffrage: engine.Voter})
		case 'l', 'b':
			gs.Membership.Members = append(gs.Membership.Members, engine.Member{ID: r.Node, Suffrage: engine.Learner})
		}
		g.Placed, gs.Replicas = append(g.Placed, r.Node), append(gs.Replicas, r)
	}
	g.Name, g.Replicas, gs.Membership.Committed = picture, 3, true
	gs.Health.Voters, gs.Health.Wanted = gs.Membership.Voters(), 3
	return g
}

func during(picture string, m move) Group {
	g := draw(picture)
	g.Move = &m
	return g
}

func system(picture string) Group {
	g := draw(picture)
	g.System = true
	return g
}

// choice puts the result of choosing a move into words.
func choice(m *move, err error) string {
	switch {
	case CanWait(err):
		return "wait"
	case err != nil:
		return "refused"
	case m == nil:
		return "nothing"
	case m.Vote:
		return fmt.Sprintf("%s>%s votes", m.From, m.To)
	}
	return fmt.Sprintf("%s>%s", m.From, m.To)
}

func TestChoiceOfMoves(t *testing.T) {
	busy, undone := during("Lvvl", move{From: "c", To: "d", Vote: true}), during("Lvvl", move{From: "c", To: "d", Back: true})
	unsteady, spare := draw("Lvv"), ids("abce")
	unsteady.Status.Membership.Committed = false
	machineDown := draw("Lvv")
	machineDown.Status.Replicas[2].Machine.State = "down"
	for name, x := range map[string][2]string{
		"add":                          {choice(draw("Lvv").AddLearner("d")), ">d"},
		"add again":                    {choice(draw("Lvvl").AddLearner("d")), "nothing"},
		"add a voter":                  {choice(draw("Lvv").AddLearner("c")), "refused"},
		"add without a leader":         {choice(draw("vvv").AddLearner("d")), "wait"},
		"add before the commit":        {choice(unsteady.AddLearner("d")), "wait"},
		"add during a move":            {choice(busy.AddLearner("e")), "wait"},
		"replace a voter":              {choice(draw("Lvv").Replace("c", "d")), "c>d votes"},
		"replace a learner":            {choice(draw("Lvvl").Replace("d", "e")), "d>e"},
		"replace a lost vote":          {choice(draw("Lvp").Replace("c", "d")), "c>d votes"},
		"replace in place":             {choice(draw("Lvx").Replace("c", "c")), "c>c votes"},
		"replace a running voter":      {choice(draw("Lvv").Replace("c", "c")), "refused"},
		"replace a running learner":    {choice(draw("Lvl").Replace("c", "c")), "c>c votes"},
		"replace only a machine":       {choice(machineDown.Replace("c", "c")), "refused"},
		"replace again":                {choice(draw("Lv.v").Replace("c", "d")), "nothing"},
		"replace a stranger":           {choice(draw("Lvv").Replace("d", "e")), "refused"},
		"replace by a needed voter":    {choice(draw("Lvv").Replace("c", "b")), "refused"},
		"replace by a voter too many":  {choice(draw("Lvvv").Replace("c", "d")), "c>d votes"},
		"replace, under way":           {choice(busy.Replace("c", "d")), "c>d votes"},
		"replace by the same new node": {choice(busy.Replace("b", "d")), "wait"},
		"replace, being undone":        {choice(undone.Replace("c", "d")), "wait"},
		"evacuate":                     {choice(draw("Lvv").Evacuate("c", spare, true)), "c>e votes"},
		"evacuate again":               {choice(draw("Lv.v").Evacuate("c", spare, false)), "nothing"},
		"evacuate a leftover":          {choice(draw("Lvvp").Evacuate("d", spare, false)), "d>"},
		"evacuate, under way":          {choice(busy.Evacuate("c", spare, false)), "c>d votes"},
		"evacuate during a move":       {choice(busy.Evacuate("b", spare, false)), "wait"},
		"evacuate to nowhere":          {choice(draw("Lvvv").Evacuate("c", nil, false)), "refused"},
		"shrink":                       {choice(draw("Lvv").Evacuate("c", nil, true)), "c>"},
		"shrink to nothing":            {choice(draw("L").Evacuate("a", nil, true)), "refused"},
		"system keeps three":           {choice(system("Lvvv").Evacuate("c", nil, false)), "c>"},
		"system would keep two":        {choice(system("Lvv").Evacuate("c", nil, false)), "refused"},
		"repair":                       {choice(draw("Lvx").Repair(ids("fc"), spare), nil), "c>e votes"},
		"repair never shrinks":         {choice(draw("Lvx").Repair(ids("c"), nil), nil), "nothing"},
		"repair ends a move first":     {choice(busy.Repair(ids("b"), spare), nil), "c>d votes"},
		"repair without a leader":      {choice(during("vvvl", *busy.Move).Repair(ids("c"), spare), nil), "nothing"},
	} {
		if x[0] != x[1] {
			t.Errorf("%s: %q, expected %q", name, x[0], x[1])
		}
	}
}

func words(s Step) string {
	switch {
	case s.Refusal != nil:
		return "refused"
	case s.Stalled:
		return "stalled"
	case s.Wait != nil:
		return "wait"
	case s.Stage != "":
		return string(s.Stage)
	}
	return map[engine.ChangeOp]string{engine.AddLearner: "add ", engine.Promote: "promote ", engine.Remove: "remove "}[s.Change.Op] + string(s.Change.Node)
}

func TestNext(t *testing.T) {
	type steps map[string]string // by picture
	voter := move{From: "c", To: "d", Vote: true, Added: true}
	for _, x := range []struct {
		m     move
		a     Attempt
		steps steps
	}{
		{voter, Attempt{}, steps{
			"vvvp": "wait", "Lvvu": "stalled", "Lvvp": "add d", "Lvvb": "wait", "Lvvl": "promote d",
			"Lvvx": "stalled", "Lvvv": "remove c", "Lvpl": "promote d", "Lvpv": "finished",
		}},
		{voter, Attempt{Full: true}, steps{"Lvvb": "wait", "Lvvl": "remove c", "Lvpl": "promote d"}},
		{voter, Attempt{Floor: 3}, steps{"Lvvv": "remove c", "L.vv": "refused"}},
		{move{From: "c", To: "d", Vote: true, Force: true}, Attempt{}, steps{"Lvvb": "promote d"}},
		{move{From: "c", To: "d"}, Attempt{}, steps{"Lvll": "remove c", "Lvvl": "promote d"}},
		{move{To: "d"}, Attempt{}, steps{"Lvvp": "add d", "Lvvb": "finished"}},
		{move{From: "c"}, Attempt{}, steps{"Lvv": "remove c", "Lvp": "finished"}},
		{move{From: "c", To: "c", Vote: true}, Attempt{}, steps{"Lvx": "remove c", "Lvv": "finished"}},
		{move{From: "c", To: "c", Vote: true, Cleared: true}, Attempt{}, steps{"Lv.": "stalled", "Lvp": "add c", "Lvl": "promote c", "Lvv": "finished"}},
		{move{From: "c", To: "c", Vote: true, Cleared: true}, Attempt{Vacant: true}, steps{"Lv.": "refilled"}},
		{move{From: "c", To: "d", Vote: true, Added: true, Back: true}, Attempt{}, steps{
			"Lvvu": "abandoned", "Lvvl": "remove d", "Lvvv": "remove d", "Lvpv": "finished",
		}},
		{move{From: "c", To: "d", Vote: true, Back: true}, Attempt{}, steps{"Lvvl": "abandoned"}},
		{move{From: "c", Back: true}, Attempt{}, steps{"Lvv": "abandoned", "Lvp": "finished"}},
	} {
		for picture, want := range x.steps {
			if got := words(draw(picture).Next(&x.m, x.a)); got != want {
				t.Errorf("%s with %+v, %+v: %q, expected %q", picture, x.m, x.a, got, want)
			}
		}
	}
}

func TestNoVoteGoesToANodeThatIsDrained(t *testing.T) {
	for picture, want := range map[string]string{"Lvvp": "refused", "Lvvl": "refused", "Lvvv": "remove c"} {
		g := draw(picture)
		g.State.Node("d").Draining = true
		if got := words(g.Next(&move{From: "c", To: "d", Vote: true}, Attempt{})); got != want {
			t.Errorf("%s: %q, expected %q", picture, got, want)
		}
	}
}

func TestNextToDrain(t *testing.T) {
	for want, groups := range map[string][]Group{
		"Lvv nothing":  {draw("vvv"), system("vLv"), draw("Lvv"), draw("vvL")},
		"vLv nothing":  {draw("vvv"), system("vLv")},
		"vvv wait":     {draw("vvv")},
		"Lvvl wait":    {during("Lvvl", move{From: "b", To: "d"}), draw("Lvv")},
		"Lvvv refused": {draw("Lvv"), draw("Lvvv")},
	} {
		g, err := NextToDrain(groups, func(g Group) (*move, error) { return g.Evacuate("c", ids("d"), false) })
		if got := g.Name + " " + choice(nil, err); got != want {
			t.Errorf("%q, expected %q", got, want)
		}
	}
}

func TestLessBusyLeader(t *testing.T) {
	for _, x := range []struct {
		picture      string
		leads        int // the other nodes lead one group each
		pinned, want engine.NodeID
	}{
		{"Lvv", 3, "", "b"}, {"Lvv", 2, "", ""}, {"Lxv", 3, "", "c"}, {"Llx", 3, "", ""}, {"Lvv", 3, "a", ""}, {"Lvv", 3, "c", "c"},
	} {
		g := draw(x.picture)
		g.LeaderNode = x.pinned
		if got := g.LessBusyLeader(x.leads, func(engine.NodeID) int { return 1 }); got != x.want {
			t.Errorf("%q, expected %+v", got, x)
		}
	}
}

func TestNothingMovesDuringASwitch(t *testing.T) {
	g := draw("Lvv")
	g.Switch = &service.Switch{}
	if _, err := g.Evacuate("c", ids("de"), false); !CanWait(err) {
		t.Errorf("a drain: %v", err)
	}
	if m, to := g.Repair(ids("c"), ids("de")), g.LessBusyLeader(9, func(engine.NodeID) int { return 0 }); m != nil || to != "" {
		t.Errorf("repair: %+v; balance: %q", m, to)
	}
}
