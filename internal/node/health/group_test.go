package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// The tests draw a group with a letter for each of the nodes a, b, c...:
//
//	L leader   H leader whose disk hangs   f fit follower   l learner   - unreachable
//	b behind   h disk hangs                s slow disk      x stopped   m machine down
func nodeAt(i int) engine.NodeID { return engine.NodeID(rune('a' + i)) }

// state has the nodes a to e, named n1 to n5, and the group g on the first of them.
func state(replicas int) *catalogue.State {
	s := &catalogue.State{Level: level.Moves, Groups: make([]catalogue.Group, 1)}
	g := &s.Groups[0]
	g.Name, g.Replicas = "g", replicas
	for i := range 5 {
		s.Nodes = append(s.Nodes, catalogue.Node{ID: nodeAt(i), Name: fmt.Sprint("n", i+1)})
		if i < replicas {
			g.Placed = append(g.Placed, nodeAt(i))
		}
	}
	return s
}

func reports(picture string) Reports {
	members, followers := engine.Membership{ID: 1, Committed: true}, map[engine.NodeID]Follower{}
	var leader engine.NodeID
	for i, c := range picture {
		m := engine.Member{ID: nodeAt(i), Suffrage: engine.Voter}
		switch c {
		case 'l':
			m.Suffrage = engine.Learner
		case 'L', 'H':
			leader = m.ID
		}
		members.Members = append(members.Members, m)
	}
	out := Reports{}
	for i, c := range picture {
		r := Report{Membership: members, Status: service.ReplicaStatus{
			Node: nodeAt(i), Reachable: true, Role: engine.RoleFollower.String(), Leader: leader, Commit: 100, Machine: service.MachineStatus{State: "running"},
		}}
		s := &r.Status
		if s.Node == leader {
			s.Role, r.Followers = engine.RoleLeader.String(), followers
		}
		switch c {
		case '-':
			continue
		case 'b':
			s.Commit, followers[s.Node] = 99, Follower{CatchUp: time.Minute}
		case 'h', 'H':
			s.Warning = engine.WarningDiskHangs
		case 's':
			s.Disk.Sync = SlowSync
		case 'x':
			s.Err = "broken"
		case 'm':
			s.Machine.State = "down"
		}
		out[s.Node] = r
	}
	return out
}

func judge(picture string) *service.GroupStatus {
	s := state(len(picture))
	gs := Group(s, &s.Groups[0], reports(picture))
	return &gs
}

func TestGroupAndTheNodesItNeeds(t *testing.T) {
	for _, x := range []struct {
		picture           string
		serves            bool
		working, survives int
		needs             string
	}{
		{"L", true, 1, 0, "[a]"},
		{"Lff", true, 3, 1, "[]"},
		{"Lfs", true, 3, 1, "[]"},
		{"Lffff", true, 5, 2, "[]"},
		{"Lfff-", true, 4, 1, "[]"},
		{"Lfb", true, 2, 0, "[a b]"},
		{"Lfh", true, 2, 0, "[a b]"},
		{"Lfm", true, 2, 0, "[a b]"},
		{"Lf-l", true, 2, 0, "[a b]"},
		{"Lb-", true, 1, 0, "[a b]"},
		{"Lx-", false, 1, 0, "[a]"},
		{"Hff", false, 2, 0, "[b c]"},
		{"fff", false, 3, 0, "[a b c]"},
		{"hfh", false, 1, 0, "[a b c]"},
		{"mmm", false, 0, 0, "[]"},
		{"---", false, 0, 0, "[a b c]"},
	} {
		gs := judge(x.picture)
		h, needs := gs.Health, fmt.Sprint(NeededBy(gs))
		if h.Serves != x.serves || h.Working != x.working || h.Survives != x.survives || needs != x.needs {
			t.Errorf("%+v, needs %s; expected %+v", h, needs, x)
		}
	}
}

func TestNewerOfTwoLeadersIsBelieved(t *testing.T) {
	rs, newer := reports("Lff"), reports("fLf")["b"]
	newer.Status.Term++
	rs["b"] = newer
	if got := rs.Best().Status.Node; got != "b" {
		t.Errorf("the best report is that of %s", got)
	}
}

func TestHoldsRestart(t *testing.T) {
	for _, x := range []struct {
		picture     string
		early, late bool // whether c holds the restart before and after patience has run out
	}{
		{"Lff", false, false}, {"Lfs", false, false}, {"Lbf", false, false}, {"Lfl", false, false},
		{"Lfb", true, true}, {"Lfh", true, true}, {"Lfm", true, true}, {"Lfx", true, true},
		{"--f", true, false}, {"Hfb", true, false},
	} {
		gs := judge(x.picture)
		early, late := HoldsRestart(gs, "c", patience), HoldsRestart(gs, "c", patience+1)
		if (early != "") != x.early || (late != "") != x.late {
			t.Errorf("%q, later %q; expected %+v", early, late, x)
		}
	}
}

func TestLacksVote(t *testing.T) {
	for _, x := range []struct {
		picture string
		node    engine.NodeID // e has taken over the name of c
		move    *catalogue.Move
		want    string
	}{
		{"Lf-", "e", nil, "replace g n3 n3"}, {"f--", "e", nil, "status g"}, {"Lf-", "b", nil, ""}, {"Lfl", "e", nil, ""},
		{"Lf-ll", "e", &catalogue.Move{From: "c", To: "e"}, "being replaced"},
		{"Llf", "b", &catalogue.Move{From: "b", To: "b"}, "being replaced"}, {"Lffl", "d", &catalogue.Move{To: "d"}, ""},
	} {
		s := state(len(x.picture))
		takenOver("disk")(s, nil)
		g := &s.Groups[0]
		g.Move = x.move
		gs := Group(s, g, reports(x.picture))
		if got := LacksVote(s, g, &gs, x.node); !strings.Contains(got, x.want) || x.want == "" && got != "" {
			t.Errorf("%q; expected %+v", got, x)
		}
	}
}

// survey has the answers of all nodes of a state, whose groups look like the pictures.
func survey(s *catalogue.State, pictures ...string) Survey {
	sv := Survey{}
	for _, n := range s.Nodes {
		sv[n.ID] = Answer{Reached: true, Reports: map[engine.UUID]Report{}}
	}
	for i, picture := range pictures {
		for id, r := range reports(picture) {
			sv[id].Reports[s.Groups[i].ID] = r
		}
	}
	return sv
}

func twoGroups(replicas int) *catalogue.State {
	s := state(replicas)
	s.Groups = append(s.Groups, s.Groups[0])
	s.Groups[1].Name, s.Groups[1].ID = "h", engine.UUID{1}
	return s
}

func TestClusterListsAProblemOnceAndTheWorstFirst(t *testing.T) {
	s := twoGroups(3)
	sv := survey(s, "Lf-", "ff-")
	delete(sv, "c")
	c := Cluster(s, sv)
	var problems, nodes string
	for _, p := range c.Problems {
		problems += fmt.Sprintf("%s(%s)%v ", p.Name, p.Node, p.Groups)
	}
	for _, n := range c.Nodes[:4] {
		nodes += fmt.Sprintf("%s:%d/%d%v ", n.Name, n.Leads, n.Replicas, n.NeededBy)
	}
	if want := "no-leader()[h] unreachable(n3)[g h] "; problems != want || c.Well {
		t.Errorf("well: %t with %q, expected %q", c.Well, problems, want)
	}
	if want := "n1:1/2[g h] n2:0/2[g h] n3:0/2[] n4:0/0[] "; nodes != want {
		t.Errorf("%q, expected %q", nodes, want)
	}
}

func TestClusterIsWellWithNotesOnly(t *testing.T) {
	for want, edit := range map[string]func(*catalogue.Node, *Answer){
		"even-voters": func(*catalogue.Node, *Answer) {},
		"unreachable": func(_ *catalogue.Node, a *Answer) { a.Reached = false },
		"disk-hangs":  func(_ *catalogue.Node, a *Answer) { a.Info.Disk.Hangs = time.Minute },
		"disk-slow":   func(_ *catalogue.Node, a *Answer) { a.Info.Disk.Sync = SlowSync },
		"draining":    func(n *catalogue.Node, _ *Answer) { n.Draining = true },
	} {
		s := state(4)
		sv := survey(s, "Lfff")
		spare := sv["e"]
		edit(s.Node("e"), &spare)
		sv["e"] = spare
		if c := Cluster(s, sv); len(c.Problems) == 0 || c.Problems[0].Name != want || c.Well != (want == "even-voters") {
			t.Errorf("%s: well: %t with %+v", want, c.Well, c.Problems)
		}
	}
}

func TestGroupThatNoNodeHasStartedIsFormingOnlyAtFirst(t *testing.T) {
	for _, x := range []struct {
		created     uint64
		isNew, well bool
	}{{7, true, true}, {7, false, false}, {6, true, false}} {
		s := state(3)
		s.Number, s.Groups[0].Created = 7, x.created
		sv := survey(s)
		sv["e"] = Answer{Reached: true, CatalogueIsNew: x.isNew}
		if c := Cluster(s, sv); c.Well != x.well {
			t.Errorf("%+v: %+v", x, c.Problems)
		}
	}
}
