package placer

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

const (
	stateBytes = 10 << 20
	program    = service.DeployedPrefix + "app+1"
)

// A scene is a cluster with the nodes a, b, c and so on, whose groups are led by their first voter.
type scene struct {
	state    *catalogue.State
	nodes    map[engine.NodeID]*service.NodeInfo // those that are up
	machines map[engine.NodeID]service.MachineStatus
	usage    service.Usage
	past     past
}

func ids(letters string) (out []engine.NodeID) {
	for _, c := range letters {
		out = append(out, engine.NodeID(c))
	}
	return out
}

// newScene takes a digit for each node's zone, and the voters of the groups g0, g1 and so on.
func newScene(zones string, groups ...string) *scene {
	s := &scene{
		state: &catalogue.State{Level: level.Max, AutoMoves: true}, nodes: map[engine.NodeID]*service.NodeInfo{},
		machines: map[engine.NodeID]service.MachineStatus{}, usage: service.Usage{Counted: true, Size: stateBytes},
		past: past{failed: map[try]failure{}, isNew: map[engine.NodeID]bool{}},
	}
	for i, zone := range zones {
		id := engine.NodeID(rune('a' + i))
		s.state.Nodes = append(s.state.Nodes, catalogue.Node{ID: id, Name: string(id), Zone: string(zone)})
		s.nodes[id] = &service.NodeInfo{ID: id, Name: string(id), Deploy: &service.DeployStatus{System: "linux/amd64"}}
		s.machines[id] = service.MachineStatus{State: "running"}
	}
	for i, voters := range groups {
		spec := service.GroupSpec{Name: fmt.Sprint("g", i), Engine: "raft", Machine: program, Replicas: len(voters)}
		info := service.GroupInfo{GroupSpec: spec, ID: engine.UUID{byte(i)}, Placed: ids(voters)}
		build := service.Program{Group: spec.Name, Machine: program, Systems: []string{"linux/amd64"}}
		s.state.Groups = append(s.state.Groups, catalogue.Group{GroupInfo: info})
		s.state.Programs = append(s.state.Programs, catalogue.Program{Program: build})
	}
	return s
}

func (s *scene) free(id engine.NodeID, copies float64) {
	s.nodes[id].Space = service.Room{Resource: service.Disk, Size: 1 << 40, Free: int64(copies * stateBytes)}
}

func (s *scene) lose(id engine.NodeID) goals {
	delete(s.nodes, id)
	return goals{finish: true, lost: []engine.NodeID{id}, standby: true, zones: true}
}

func (s *scene) addLearners(group int, nodes string) {
	g := &s.state.Groups[group]
	g.Placed, g.Learners = append(g.Placed, ids(nodes)...), append(g.Learners, ids(nodes)...)
}

func (s *scene) beginPlanned(group int, from, to engine.NodeID) {
	s.addLearners(group, string(to))
	s.state.Groups[group].Move = &catalogue.Move{From: from, To: to, Vote: true, Planned: true, Added: true}
}

func (s *scene) facts() *facts {
	answers := health.Survey{}
	var up []engine.NodeID
	for id, info := range s.nodes {
		answers[id] = health.Answer{Reached: true, Info: *info, Reports: map[engine.UUID]health.Report{}}
		if s.state.Node(id).IsFree() {
			up = append(up, id)
		}
		for _, g := range s.state.GroupsOn(id) {
			r := health.Report{Membership: engine.Membership{ID: 1, Committed: true}, Status: service.ReplicaStatus{
				Node: id, Reachable: true, Leader: g.Placed[0], Role: engine.RoleFollower.String(), Machine: s.machines[id], Usage: s.usage,
			}}
			if id == g.Placed[0] {
				r.Status.Role = engine.RoleLeader.String()
			}
			for _, member := range g.Placed {
				m := engine.Member{ID: member, Suffrage: engine.Voter}
				if slices.Contains(g.Learners, member) {
					m.Suffrage = engine.Learner
				}
				r.Membership.Members = append(r.Membership.Members, m)
			}
			answers[id].Reports[g.ID] = r
		}
	}
	return newFacts(s.state, s.state.AllGroups(), answers, up, s.past)
}

func (s *scene) expect(t *testing.T, want goals, choices string) decision {
	t.Helper()
	d, verbs := choose(s.facts(), want), strings.Fields("finish undo repair drain improve rebalance")
	var got []string
	for _, c := range d.choices {
		got = append(got, fmt.Sprintf("%s %s %s>%s", verbs[c.cause], c.Group.Name, c.Move.From, c.Move.To))
	}
	if strings.Join(got, ", ") != choices {
		t.Errorf("chose %q, want %q (%v, %v)", got, choices, d.waits, d.drainErr)
	}
	return d
}

func (s *scene) expectNote(t *testing.T, want goals, text string) {
	t.Helper()
	if notes := explain(s.facts(), want); len(notes) != 1 || !strings.Contains(notes[0].Text, text) {
		t.Errorf("the notes are %+v, want one with %q", notes, text)
	}
}

func TestEveryKindOfMoveAsksTheSameJudge(t *testing.T) {
	for why, c := range map[string]struct {
		is    fitness
		spoil func(*scene)
	}{
		`no engine "raft"`:     {unable, func(s *scene) { s.nodes["d"].Engines = []string{"vsr"} }},
		"no deployed programs": {unable, func(s *scene) { s.nodes["d"].Deploy = nil }},
		"build for linux/arm":  {unable, func(s *scene) { s.nodes["d"].Deploy.System = "linux/arm" }},
		"has 9.0 MiB of disk":  {unable, func(s *scene) { s.free("d", 0.9) }},
		"file descriptors":     {full, func(s *scene) { s.nodes["d"].Files = service.OpenFiles{Used: 99, Limit: 100} }},
		"has 20.0 MiB of disk": {doubtful, func(s *scene) { s.free("d", 2) }},
		"hangs":                {doubtful, func(s *scene) { s.nodes["d"].Disk.Hangs = time.Minute }},
		"has failed":           {doubtful, func(s *scene) { s.past.failed[try{to: "d"}] = failure{time.Unix(1, 0), true, true} }},
	} {
		t.Run(why, func(t *testing.T) {
			spoilt := func(zones string) *scene { s := newScene(zones, "abc"); c.spoil(s); return s }
			s := spoilt("11111")
			s.expect(t, s.lose("c"), "repair g0 c>e")

			s = spoilt("1123")
			s.expect(t, goals{standby: true, zones: true}, "")
			s.expectNote(t, goals{standby: true, zones: true}, why)

			s = spoilt("1111")
			if s.expect(t, s.lose("c"), map[fitness]string{doubtful: "repair g0 c>d"}[c.is]); c.is != doubtful {
				s.expectNote(t, s.lose("c"), why)
			}
			s.state.Node("c").Draining = true
			s.expect(t, goals{drain: "c", shrink: true}, map[fitness]string{doubtful: "drain g0 c>d", unable: "drain g0 c>"}[c.is])
			if err := choose(s.facts(), goals{drain: "c"}).drainErr; strings.Contains(fmt.Sprint(err), why) == (c.is == doubtful) {
				t.Errorf("a drain without --shrink: %v", err)
			}
		})
	}
}

func TestARepairTakesANewNodeAndNeedsNoSize(t *testing.T) {
	s := newScene("12331", "abc")
	s.past.isNew["d"], s.usage = true, service.Usage{}
	s.free("d", 0.1)
	s.expect(t, s.lose("c"), "repair g0 c>d")
}

func TestEveryNodeGetsItsTurn(t *testing.T) {
	s := newScene("111111", "abc")
	for i, to := range ids("defdef") {
		s.expect(t, s.lose("c"), "repair g0 c>"+string(to))
		s.past.failed[try{to: to}] = failure{at: time.Unix(int64(i+1), 0)}
	}
}

func TestRepairsThatFailHoldUpNoOthers(t *testing.T) {
	s := newScene("1111", "abc", "abc", "abc", "abc", "abc")
	s.past.failed[try{to: "d"}] = failure{at: time.Unix(1, 0)}
	s.expect(t, s.lose("c"), "repair g1 c>d, repair g2 c>d, repair g3 c>d, repair g4 c>d")
	s.expectNote(t, s.lose("c"), othersFirst)
}

func TestARepairHasTheFirstClaimOnRoom(t *testing.T) {
	s := newScene("11231", "abc", "abce", "abce")
	s.free("d", 3.5)
	s.expect(t, goals{standby: true, zones: true}, "improve g0 b>d")
	s.expect(t, s.lose("e"), "repair g1 e>d, repair g2 e>d")
	s.free("d", 1.5)
	s.expect(t, s.lose("e"), "repair g1 e>d")
}

func TestARepairNeverWaitsBehindAnImprovement(t *testing.T) {
	s := newScene("11111", "abd", "abd", "abd", "abd", "abc")
	s.past.rests = map[engine.UUID]bool{}
	for i := range movesMax {
		s.beginPlanned(i, "b", "e")
		s.past.rests[s.state.Groups[i].ID] = true
	}
	s.expect(t, s.lose("c"), "repair g4 c>d")

	s = newScene("1111", "abc")
	s.beginPlanned(0, "b", "d")
	s.expect(t, s.lose("c"), "undo g0 b>d")
	move := s.state.Groups[0].Move
	move.Planned = false // an operator's
	s.expect(t, s.lose("c"), "finish g0 b>d")
	move.Planned, move.From = true, "c" // as good as the repair
	s.expect(t, s.lose("c"), "finish g0 c>d")
}

func TestAnUpgradeHoldsImprovementsButNoRepair(t *testing.T) {
	s := newScene("1123", "abc")
	s.machines["a"] = service.MachineStatus{State: "running", Trial: new(service.TrialStatus)}
	s.expect(t, goals{rebalance: true}, "")
	s.expect(t, s.lose("b"), "repair g0 b>d")
}

func TestAClusterAtRestIsAskedNothing(t *testing.T) {
	s := newScene("1231", "abc")
	if groups := s.lose("d").concerns(s.state, ids("abc"), s.past); groups != nil {
		t.Errorf("it asks about %v", groups)
	}
}

func TestANodeRemembersTheFailuresOfOthers(t *testing.T) {
	m, now, listener := newMemory(time.Second, 0), time.Unix(0, 0), gossip.New(gossip.Config{})
	see := func(s *scene, after time.Duration) failure {
		v := view.New(0, s.state)
		now = now.Add(after)
		m.observe(v, listener.Roster(v), now)
		return m.recall(v, listener.Roster(v), now).failed[try{to: "d"}]
	}
	moving, undone, moved := newScene("1111", "abc"), newScene("1111", "abc"), newScene("1111", "abd")
	moving.beginPlanned(0, "c", "d")
	for _, backoff := range []time.Duration{30 * time.Second, time.Minute} {
		see(moving, 0)
		see(undone, 0)
		if !see(undone, backoff-1).backsOff || see(undone, 1).backsOff || !see(undone, 0).isRecent {
			t.Errorf("the backoff is not %s", backoff)
		}
	}
	if see(moving, 0); see(moved, 0) != (failure{}) {
		t.Error("a move that was made has not ended the backoff")
	}
}

func TestNoteOfADrainMentionsShrinkOnlyIfThatWorks(t *testing.T) {
	for voters, shrinks := range map[string]bool{"abc": true, "a": false} {
		s := newScene(strings.Repeat("1", len(voters)), voters)
		s.state.Node("a").Draining = true
		if notes := explain(s.facts(), goals{}); len(notes) != 1 || strings.Contains(notes[0].Text, "--shrink") != shrinks {
			t.Errorf("%s: %+v", voters, notes)
		}
	}
}
