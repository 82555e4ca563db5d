package plan

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// site is a real catalogue, with groups whose replicas all work, but for those on the nodes that are down.
type site struct {
	t       *testing.T
	machine *catalogue.Machine
	state   *catalogue.State
	members map[engine.UUID][]engine.Member
	down    []engine.NodeID
	moves   byte
	// stepped is called after each change of a group's members.
	stepped func(Group)
}

// newSite has the nodes a, b, c and so on, each in the zone that its letter of "zones" names, or in none for a dot.
// A picture has v for a voter and l for a learner. The first group is the system group.
func newSite(t *testing.T, zones string, pictures ...string) *site {
	w := &site{t: t, members: map[engine.UUID][]engine.Member{}, stepped: func(Group) {}}
	s := &catalogue.State{Format: catalogue.Format, Level: level.Rebalancing, AutoMoves: true}
	for i, zone := range zones {
		id := engine.NodeID(rune('a' + i))
		s.Nodes = append(s.Nodes, catalogue.Node{ID: id, Name: string(id), Zone: strings.Trim(string(zone), ".")})
	}
	for i, picture := range pictures {
		var g catalogue.Group
		g.ID, g.Name, g.System, g.Replicas = engine.UUID{byte(i + 1)}, fmt.Sprintf("g%d", i), i == 0, strings.Count(picture, "v")
		for n, c := range picture {
			m := engine.Member{ID: s.Nodes[n].ID, Suffrage: engine.Voter}
			if c == 'l' {
				m.Suffrage, g.Learners = engine.Learner, append(g.Learners, m.ID)
			}
			if c != '.' {
				g.Placed, w.members[g.ID] = append(g.Placed, m.ID), append(w.members[g.ID], m)
			}
		}
		s.Groups = append(s.Groups, g)
	}
	w.machine = catalogue.New(func(s *catalogue.State) { w.state = s })
	b, _ := json.Marshal(s)
	if err := w.machine.Restore(t.Context(), fsm.SnapshotInfo{}, bytes.NewReader(b)); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *site) tell(group int, c catalogue.Command) {
	c.ID = w.state.Groups[group].ID
	results := make([]fsm.Result, 1)
	err := w.machine.Apply(w.t.Context(), fsm.Batch{Entries: []fsm.Entry{{Data: c.Encode()}}}, results)
	if err != nil || results[0].Err != "" {
		w.t.Fatal(err, results[0].Err)
	}
}

func (w *site) look(group int) Group {
	g, reports := &w.state.Groups[group], health.Reports{}
	membership := engine.Membership{ID: 1, Members: w.members[g.ID], Committed: true}
	leader := membership.Members[slices.IndexFunc(membership.Members, func(m engine.Member) bool { return m.Suffrage == engine.Voter })].ID
	for _, id := range g.Placed {
		r := service.ReplicaStatus{Node: id, Reachable: true, Leader: leader, Role: engine.RoleFollower.String()}
		if r.Machine.State = "running"; id == leader {
			r.Role = engine.RoleLeader.String()
		}
		if !slices.Contains(w.down, id) {
			reports[id] = health.Report{Status: r, Membership: membership}
		}
	}
	status := health.Group(w.state, g, reports, w.down...)
	return Group{State: w.state, Group: g, Status: &status}
}

func (w *site) groups() (all []Group) {
	for i := range w.state.Groups {
		all = append(all, w.look(i))
	}
	return all
}

func (w *site) takers(*catalogue.Group) (ids []engine.NodeID) {
	for _, n := range w.state.Nodes {
		if n.IsFree() && !slices.Contains(w.down, n.ID) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

func (w *site) begin(group int, m move) {
	w.moves++
	m.ID = engine.UUID{w.moves}
	w.tell(group, catalogue.Command{Op: catalogue.OpMove, Move: &m, Nodes: w.state.Groups[group].Placed})
}

// step takes the next step of a group's move. Where a worker would wait, it gives the move up.
func (w *site) step(group int) {
	g := w.look(group)
	step := g.Next(g.Move, Attempt{})
	if step.Refusal != nil || step.Wait != nil {
		step.Stage = catalogue.Back
	}
	if step.Stage != "" {
		w.tell(group, catalogue.Command{Op: catalogue.OpStage, Move: &move{ID: g.Move.ID, Vote: g.isVoter(g.Move.To)}, Stage: step.Stage})
		return
	}
	c := step.Change
	members := slices.DeleteFunc(slices.Clone(w.members[g.ID]), func(m engine.Member) bool { return m.ID == c.Node })
	switch c.Op {
	case engine.Promote:
		members = append(members, engine.Member{ID: c.Node, Suffrage: engine.Voter})
	case engine.AddLearner, engine.Demote:
		members = append(members, engine.Member{ID: c.Node, Suffrage: engine.Learner})
	}
	w.members[g.ID] = members
	w.stepped(w.look(group))
}

func (w *site) finish(group int) {
	for steps := 0; w.state.Groups[group].Move != nil; steps++ {
		if w.step(group); steps > 10 {
			w.t.Fatalf("the move %+v does not end", w.state.Groups[group].Move)
		}
	}
}

type planner func(*catalogue.State, []Group, Takers) []Proposal

// settle makes the first move of a plan and plans again, until there is none. It returns how many moves it has made.
func (w *site) settle(plan planner, each func(before, after Group, p Proposal)) (moves int) {
	for ; moves < 200; moves++ {
		proposals := plan(w.state, w.groups(), w.takers)
		if len(proposals) == 0 {
			return moves
		}
		p := proposals[0]
		group := int(p.Group.ID[0] - 1)
		w.begin(group, p.Move)
		w.finish(group)
		if each != nil {
			each(p.Group, w.look(group), p)
		}
	}
	w.t.Fatal("the moves do not end")
	return 0
}

func (w *site) picture(group int) string {
	picture := bytes.Repeat([]byte("."), len(w.state.Nodes))
	for _, m := range w.members[w.state.Groups[group].ID] {
		picture[m.ID[0]-'a'] = m.Suffrage.String()[0]
	}
	return string(picture)
}

// zonesSurvived tries the loss of every set of zones. It shares no code with package health.
func zonesSurvived(zones string, voters uint) int {
	names := slices.Compact(slices.Sorted(slices.Values([]byte(zones))))
	least := len(names)
	for lost := range uint(1) << len(names) {
		left := 0
		for n := range len(zones) {
			if voters>>n&1 == 1 && lost>>slices.Index(names, zones[n])&1 == 0 {
				left++
			}
		}
		if 2*left <= bits.OnesCount(voters) {
			least = min(least, bits.OnesCount(lost)-1)
		}
	}
	return least
}

func votersOf(g Group) (set uint) {
	for _, m := range g.Status.Membership.Members {
		if m.Suffrage == engine.Voter {
			set |= 1 << (m.ID[0] - 'a')
		}
	}
	return set
}

// randomSite has up to nine nodes in up to six zones. Some groups are tied, have a learner, or a place for their leader.
func randomSite(t *testing.T, r *rand.Rand) (w *site, zones string) {
	names := "123456"[:1+r.IntN(6)] + "."[:r.IntN(8)/7]
	for range 1 + r.IntN(9) {
		zones += string(names[r.IntN(len(names))])
	}
	var pictures []string
	crowded := 1 + r.IntN(len(zones)) // the other nodes have joined later
	for range 1 + r.IntN(6) {
		picture := bytes.Repeat([]byte("."), len(zones))
		for i, n := range r.Perm(crowded)[:min(crowded, []int{1, 2, 3, 3, 3, 4, 5, 5, 7}[r.IntN(9)])] {
			if picture[n] = 'v'; i > 0 && r.IntN(10) == 0 {
				picture[n] = 'l'
			}
		}
		pictures = append(pictures, string(picture))
	}
	w = newSite(t, zones, pictures...)
	for i := range pictures {
		switch n := w.state.Nodes[r.IntN(len(zones))]; r.IntN(8) {
		case 0:
			w.tell(i, catalogue.Command{Op: catalogue.OpTie, Tie: catalogue.Tied})
		case 1, 2:
			w.tell(i, catalogue.Command{Op: catalogue.OpPrefer, Target: n.ID})
		case 3:
			w.tell(i, catalogue.Command{Op: catalogue.OpPrefer, Zone: n.Zone})
		}
	}
	return w, zones
}

func hasLeaderPlace(g Group) bool {
	return slices.ContainsFunc(g.Placed, func(id engine.NodeID) bool { return g.isVoter(id) && g.State.MayLead(g.Group, id) })
}

func hasWarning(g Group) bool {
	return slices.ContainsFunc(g.Status.Health.Problems, func(p service.Problem) bool { return p.Severity != service.Note })
}

// checkMove checks that a move has cost a group nothing.
func checkMove(t *testing.T, zones string, before, after Group, p Proposal) {
	was, is := before.Status.Health, after.Status.Health
	grown := p.Purpose == service.PromoteSystemLearners
	newNeed := slices.ContainsFunc(is.NeedsZones, func(zone string) bool { return !slices.Contains(was.NeedsZones, zone) })
	switch {
	case before.IsTied() || after.IsTied():
		t.Errorf("%s is tied, and has moved", after.Name)
	case grown && is.Voters != 3, !grown && is.Voters != was.Voters:
		t.Errorf("%s had %d voters, and has %d", after.Name, was.Voters, is.Voters)
	case zonesSurvived(zones, votersOf(after)) < zonesSurvived(zones, votersOf(before)), newNeed && !grown:
		t.Errorf("%s survives less after %+v", after.Name, p.Move)
	case hasLeaderPlace(before) && !hasLeaderPlace(after):
		t.Errorf("%s has lost its voter where the leader should be", after.Name)
	}
}

// checkBest compares a group with all other placements of its voters.
func checkBest(t *testing.T, zones string, g Group) {
	has := zonesSurvived(zones, votersOf(g))
	if h := g.Status.Health; strings.Trim(zones, ".") != "" && h.SurvivesZones != has {
		t.Errorf("%s survives %d zones, and its health says %d", g.Name, has, h.SurvivesZones)
	}
	if hasWarning(g) {
		t.Errorf("%s still has the problems %q", g.Name, g.Status.Problems)
	}
	if g.IsTied() {
		return
	}
	var unknown uint // the nodes without a zone
	for n := range len(zones) {
		if zones[n] == '.' {
			unknown |= 1 << n
		}
	}
	for other := range uint(1) << len(zones) {
		if (other|votersOf(g))&unknown == 0 && bits.OnesCount(other) == g.Status.Health.Voters && zonesSurvived(zones, other) > has {
			t.Fatalf("%s survives %d zones, and would survive more on the nodes %b", g.Name, has, other)
		}
	}
	for _, n := range g.State.Nodes {
		if g.System && n.Zone != "" && health.SpreadOf(g.State, g.Placed)[n.Zone] == 0 {
			t.Errorf("the system group has no replica in zone %s", n.Zone)
		}
	}
	if g.System && len(zones) >= 3 && g.Status.Health.Voters < 3 {
		t.Errorf("the system group has %d voters", g.Status.Health.Voters)
	}
}

func TestAutomaticMovesEndLoseNothingAndReachTheBest_extended(t *testing.T) {
	purposes := map[service.Purpose]int{}
	for seed := range uint64(1500) {
		w, zones := randomSite(t, rand.New(rand.NewPCG(seed, 0)))
		planned, improvable := Improve(w.state, w.groups(), w.takers), Improvable(w.state, w.takers)
		least := map[engine.UUID]int{}
		for _, g := range w.groups() {
			least[g.ID] = zonesSurvived(zones, votersOf(g))
			moves := slices.ContainsFunc(planned, func(p Proposal) bool { return p.Group.ID == g.ID })
			if moves != slices.Contains(improvable, g.Group) || hasWarning(g) && !moves {
				t.Errorf("%s has moves: %v, but Improvable or its problems disagree: %q", g.Name, moves, g.Status.Problems)
			}
		}
		w.stepped = func(g Group) { // also while the old and the new voter both vote
			if now := zonesSurvived(zones, votersOf(g)); now < least[g.ID] {
				t.Errorf("%s survives %d zones in the middle of a move, and has survived %d", g.Name, now, least[g.ID])
			}
		}
		w.settle(Improve, func(before, after Group, p Proposal) {
			purposes[p.Purpose]++
			least[after.ID] = zonesSurvived(zones, votersOf(after))
			checkMove(t, zones, before, after, p)
		})
		for _, g := range w.groups() {
			checkBest(t, zones, g)
		}
		if t.Failed() {
			t.Fatalf("seed %d, zones %s", seed, zones)
		}
	}
	for _, p := range []service.Purpose{service.SpreadVoters, service.AddSystemLearner, service.PromoteSystemLearners, service.CoverZone} {
		if purposes[p] < 50 {
			t.Errorf("only %d moves had the purpose %s", purposes[p], p)
		}
	}
}

func TestRebalancingEndsLosesNothingAndEvensOut_extended(t *testing.T) {
	for seed := range uint64(500) {
		w, zones := randomSite(t, rand.New(rand.NewPCG(seed, 1)))
		w.settle(Rebalance, func(before, after Group, p Proposal) { checkMove(t, zones, before, after, p) })
		for _, g := range w.groups() {
			checkBest(t, zones, g)
			if g.System || g.IsTied() || g.LeaderNode != "" {
				continue
			}
			for _, from := range g.Voters() {
				for _, to := range w.state.Nodes {
					gap := len(w.state.GroupsOn(from)) - len(w.state.GroupsOn(to.ID))
					if gap > 1 && !g.has(to.ID) && to.Zone == w.state.Node(from).Zone {
						t.Errorf("%s stays on %s, and %s has %d replicas fewer", g.Name, from, to.ID, gap)
					}
				}
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d, zones %s", seed, zones)
		}
	}
}

func TestWhatTheClusterMovesByItself(t *testing.T) {
	for _, c := range []struct {
		name, zones, system, group, down string
		wantSystem, wantGroup            string
	}{
		{"the first move gains nothing", "11123", "v..vv", "vvv..", "", "v..vv", ".v.vv"},
		{"two zones", "111222", "vvv...", "vvv...", "", "vvvl..", "vvv..."},
		{"a voter is down", "1123", "v.vv", "vvv.", "b", "v.vv", "vvv."},
		{"the third zone is down", "1123", "vvv.", "vvv.", "d", "vvv.", "vvv."},
		{"a learner needs no copy", "11233", "v.vv.", "vvv.l", "", "v.vv.", ".vv.v"},
		{"voters have lost their zones", "..31", "vvv.", "vvv.", "", "vvvl", "vvv."},
		{"a node without a zone is no third zone", "112.", "vvv.", "vvv.", "", "vvv.", "vvv."},
		{"growth", "...", "v..", "v..", "", "vvv", "v.."},
		{"two voters are worse than one", "...", "v..", "v..", "c", "v..", "v.."},
		{"growth from two", "....", "vv..", "vv..", "", "vvv.", "vv.."},
	} {
		w := newSite(t, c.zones, c.system, c.group)
		w.down = ids(c.down)
		if w.settle(Improve, nil); w.picture(0) != c.wantSystem || w.picture(1) != c.wantGroup {
			t.Errorf("%s: %s and %s, want %s and %s", c.name, w.picture(0), w.picture(1), c.wantSystem, c.wantGroup)
		}
	}
}

func TestANewNodeGetsItsShareAndNoMore(t *testing.T) {
	w := newSite(t, "....", slices.Repeat([]string{"vvv."}, 12)...)
	planned := Rebalance(w.state, w.groups(), w.takers)
	if moves := w.settle(Rebalance, nil); moves != 9 || len(planned) != 9 || len(w.state.GroupsOn("d")) != 9 {
		t.Errorf("%d moves were planned and %d made; d has %d replicas", len(planned), moves, len(w.state.GroupsOn("d")))
	}
}

func TestGrowthGivesBothVotesOrNone(t *testing.T) {
	for steps := range 2 {
		w := newSite(t, "...", "vll")
		w.begin(0, Improve(w.state, w.groups(), w.takers)[0].Move)
		for range steps {
			w.step(0)
		}
		w.down = ids("c")
		w.stepped = func(g Group) {
			if g.Status.Health.Voters > 1 {
				t.Errorf("a learner was promoted while the other was down")
			}
		}
		if w.finish(0); w.picture(0) != "vll" || len(w.state.Groups[0].Learners) != 2 {
			t.Errorf("c failed after %d steps: the members are %s", steps, w.picture(0))
		}
		w.down, w.stepped = nil, func(Group) {}
		if w.settle(Improve, nil); w.picture(0) != "vvv" || w.look(0).Status.Health.Wanted != 3 {
			t.Errorf("after its return, the members are %s, and the health is %+v", w.picture(0), w.look(0).Status.Health)
		}
	}
}

func TestASystemGroupThatWasShrunkStaysSmall(t *testing.T) {
	for _, founded := range []string{"v..", "vv.", "vvv"} {
		w := newSite(t, "...", founded)
		w.settle(Improve, nil)
		m, err := w.look(0).Evacuate("c", nil, true)
		if err != nil {
			t.Fatal(err)
		}
		w.begin(0, *m)
		w.finish(0)
		if w.settle(Improve, nil); w.picture(0) != "vv." || hasWarning(w.look(0)) {
			t.Errorf("founded as %s: %s, with the problems %q", founded, w.picture(0), w.look(0).Status.Problems)
		}
	}
}

func TestTheLearnersOfTheSystemGroupHoldUpNoDrain(t *testing.T) {
	for _, c := range []struct{ zones, before, drained, after string }{
		{"1112", "vvvl", "a", ".vvv"},
		{"12", "vl", "b", "v."},
		{"122", "vl.", "b", "v.l"},
		{"12341", "vvvl.", "d", "vvv.."},
		{"12342", "vvvl.", "a", ".vvv."},
	} {
		w := newSite(t, c.zones, c.before)
		m, err := w.look(0).Evacuate(engine.NodeID(c.drained), w.takers(nil), false)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		w.begin(0, *m)
		if w.finish(0); w.picture(0) != c.after || w.look(0).IsTied() {
			t.Errorf("%+v: got %s", c, w.picture(0))
		}
	}
}

func TestATieEndsAPlannedMove(t *testing.T) {
	w := newSite(t, "1123", "vvv.")
	w.begin(0, Improve(w.state, w.groups(), w.takers)[0].Move)
	w.step(0)
	w.tell(0, catalogue.Command{Op: catalogue.OpTie, Tie: catalogue.Tied})
	if w.finish(0); w.picture(0) != "vvv." {
		t.Errorf("the members are %s", w.picture(0))
	}
}

func TestAReturnedNodeWaitsTwiceAsLongEachTime(t *testing.T) {
	a, now := Arrivals{Settle: 10 * time.Second, ReplaceAfter: time.Minute}, time.Unix(0, 0)
	pass := func(d time.Duration, away string) {
		a.Observe(ids("ab"), ids(away), now)
		now = now.Add(d)
	}
	waits := func() (d time.Duration) {
		for pass(0, ""); !a.IsSettled("b", now); d += time.Second {
			pass(time.Second, "")
		}
		return d
	}
	check := func(what string, want time.Duration) {
		t.Helper()
		if got := waits(); got != want {
			t.Errorf("%s: it waits for %v, want %v", what, got, want)
		}
	}
	check("a new node", 10*time.Second)
	pass(59*time.Second, "b")
	check("after a restart", 10*time.Second)
	for _, want := range []time.Duration{time.Minute, 2 * time.Minute, 4 * time.Minute} {
		pass(time.Minute, "b")
		check("after it was replaced", want)
	}
	pass(time.Minute, "b")
	pass(7*time.Minute, "")
	pass(time.Second, "b")
	check("after a failure during the wait", 8*time.Minute)
	pass(25*time.Hour, "")
	pass(time.Minute, "b")
	check("after a quiet day", time.Minute)
}
