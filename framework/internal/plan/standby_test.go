package plan

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

func (w *site) setStandby(zones string) {
	w.tell(0, catalogue.Command{Op: catalogue.OpStandby, Zones: strings.Split(zones, ""), Nodes: w.takers(nil), Tie: catalogue.Tied})
}

// TestSitesSettle_extended changes the standby at random moments, and fails nodes in the middle of moves. No group may have fewer
// voters at any step, and the moves must end with the votes on the active site and enough learners on the standby.
func TestSitesSettle_extended(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		w := newSite(t, "ppqxxy", "vvv...", ".v.v.v", "...v..", "v.l.vv")
		w.stepped = func(g Group) {
			if g.Status.Health.Voters < g.Replicas {
				t.Fatalf("seed %d: %s has the members %v", seed, g.Name, g.Status.Membership.Members)
			}
		}
		w.setStandby("xy")
		for round := 0; ; round++ {
			calm := round > 60
			if w.down = nil; !calm && r.IntN(15) == 0 {
				w.setStandby([]string{"xy", "pq"}[r.IntN(2)])
			}
			if !calm && r.IntN(5) == 0 {
				w.down = []engine.NodeID{w.state.Nodes[r.IntN(6)].ID}
			}
			proposals := Settle(w.state, w.groups(), w.takers)
			i := r.IntN(len(w.state.Groups))
			if first := slices.IndexFunc(proposals, func(p Proposal) bool { return p.Group.ID == w.state.Groups[i].ID }); first >= 0 {
				w.begin(i, proposals[first].Move)
			} else if w.state.Groups[i].Move != nil {
				w.step(i)
			}
			moving := slices.ContainsFunc(w.state.Groups, func(g catalogue.Group) bool { return g.Move != nil })
			if calm && !moving && len(proposals) == 0 && len(Unsettled(w.state, w.takers)) == 0 {
				break
			}
			if round > 2000 {
				t.Fatalf("seed %d: the moves do not end", seed)
			}
		}
		for _, g := range w.groups() {
			h := g.Status.Health
			if len(w.state.On(catalogue.Active, g.Voters())) != g.Replicas || h.Voters != g.Replicas || h.Standby.Replicas < g.Replicas {
				t.Fatalf("seed %d: %s ends with %v, and the standby is %v", seed, g.Name, g.Status.Membership.Members, w.state.Standby)
			}
		}
	}
}

func TestNoOtherMoveGivesTheStandbyAVote(t *testing.T) {
	w := newSite(t, "pppxyz", "vvvlll", "vvvlll", "v..l..")
	w.setStandby("xyz")
	if moves := Rebalance(w.state, w.groups(), w.takers); slices.ContainsFunc(moves, func(p Proposal) bool { return p.Move.To > "c" }) {
		t.Fatalf("a rebalance has the moves %+v", moves)
	}
	for _, g := range w.groups()[:2] {
		if m, err := g.Evacuate("a", w.takers(nil), false); err == nil {
			t.Fatalf("a drain moves a voter of %s by %+v", g.Name, m)
		}
		if m, err := g.Evacuate("d", w.takers(nil), false); err != nil || m.To != "" || g.Repair([]engine.NodeID{"d"}, w.takers(nil)) != nil {
			t.Fatalf("a learner of %s without another place: %+v, %v", g.Name, m, err)
		}
	}
	if m, _ := w.look(2).Evacuate("d", w.takers(nil), false); m.To < "e" || m.Vote {
		t.Fatalf("a learner leaves the standby by %+v", m)
	}
}

func TestTheFateOfAGroupInATakeOver(t *testing.T) {
	own := []engine.NodeID{"d", "e", "f"}
	for _, c := range []struct {
		picture   string
		change    func(*catalogue.Group, *health.Report) // of e's report
		outcome   service.Outcome
		survivors string
	}{
		{"vvvlll", nil, service.ToRecover, "def"},
		{"v..lll", nil, service.ToRecover, "f"},
		{"vvlvll", nil, service.ToRecover, "def"},
		{"vllvvl", nil, service.GoesOn, "de"},
		{"l...v.", nil, service.GoesOn, "e"},
		{"l...v.", func(_ *catalogue.Group, r *health.Report) { // a promotion that the catalogue lacks
			r.Membership.Members = []engine.Member{{ID: "a", Suffrage: engine.Voter}, {ID: "e", Suffrage: engine.Voter}}
		}, service.ToRecover, "e"},
		{"vvv...", nil, service.LeftNoLearner, ""},
		{"vvvlll", func(_ *catalogue.Group, r *health.Report) { r.Status.Err = "damaged" }, service.ToRecover, "df"},
		{"vvvlll", func(_ *catalogue.Group, r *health.Report) { r.Incarnation++ }, service.ToRecover, "df"},
		{"vvv.l.", func(_ *catalogue.Group, r *health.Report) { r.Membership.Members = nil }, service.LeftNoLearner, ""},
		{"vvv.l.", func(_ *catalogue.Group, r *health.Report) { r.Status.Commit = 0 }, service.LeftNoLearner, ""},
		{"vvv.l.", func(_ *catalogue.Group, r *health.Report) { r.Status.Commit, r.Unused = 0, true }, service.ToRecover, "e"},
		{"vvvlll", func(_ *catalogue.Group, r *health.Report) { r.SwitchFor = time.Second }, service.LeftSwitching, ""},
		{"vvvlll", func(_ *catalogue.Group, r *health.Report) { r.Status.Era.ID = 7 }, service.LeftSwitching, ""},
		{"vvvlll", func(g *catalogue.Group, _ *health.Report) { g.Durability = "memory" }, service.LeftInMemory, ""},
	} {
		w := newSite(t, "pppxyz", c.picture)
		g, reports := &w.state.Groups[0], health.Reports{}
		for i, id := range g.Placed {
			r := health.Report{Status: service.ReplicaStatus{Commit: engine.Position(i + 1)}, Membership: engine.Membership{Members: w.members[g.ID]}}
			if id == "e" && c.change != nil {
				c.change(g, &r)
			}
			reports[id] = r
		}
		if f := FateOf(w.state, g, own, reports); f.Outcome != c.outcome || strings.Join(f.TakenGroup.Survivors, "") != c.survivors {
			t.Errorf("%s: %+v, want %s on %q", c.picture, f, c.outcome, c.survivors)
		}
	}
}

func TestWhoGetsALeadership(t *testing.T) {
	for _, c := range []struct {
		order       string
		leader, to  engine.NodeID
		onProbation bool
		want        bool
	}{
		{"e,w", "a", "a", false, true},
		{"e,w", "b", "b", false, false},
		{"e,w", "b", "a", false, true},
		{"e,w", "b", "a", true, false},
		{"e,w", "b", "c", false, false},
		{"e,w", "c", "b", true, true},
		{"e", "c", "a", true, false},
		{"e", "c", "b", false, false},
		{"", "a", "d", false, false},
		{"s", "d", "b", true, true},
	} {
		w := newSite(t, "ewts", "vvvl")
		w.setStandby("s")
		w.tell(0, catalogue.Command{Op: catalogue.OpPrefer, Zone: c.order})
		if got := MayHandOver(w.state, &w.state.Groups[0], c.leader, c.to, c.onProbation); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
