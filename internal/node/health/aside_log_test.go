package health_test

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

func TestNeedsPermit(t *testing.T) {
	for name, c := range map[string]struct {
		free, size, more int64
		want             bool
	}{
		"room":                        {100, 300, 50, false},
		"the node tries to make room": {90, 300, 10, false},
		"a severe shortage":           {80, 300, 10, true},
		"a small log":                 {64, 6, 2, false},
		"hardly anything is free":     {8, 6, 2, true},
	} {
		if got := health.NeedsPermit(withFree(c.free), c.size, c.more); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func votersNamed(ids ...engine.NodeID) engine.Membership {
	m := engine.Membership{ID: 7, Committed: true}
	for _, id := range ids {
		m.Members = append(m.Members, engine.Member{ID: id, Suffrage: engine.Voter})
	}
	return m
}

func TestMayGrow(t *testing.T) {
	for name, c := range map[string]struct {
		status engine.Status
		want   bool
	}{
		"one of three":      {engine.Status{Last: 10, Membership: votersNamed("a", "b", "c")}, false},
		"within its permit": {engine.Status{Last: 9, Membership: votersNamed("a", "b", "c")}, true},
		"a leader":          {engine.Status{Last: 10, Membership: votersNamed("a", "b", "c"), Role: engine.RoleLeader}, true},
		"one of two":        {engine.Status{Last: 10, Membership: votersNamed("a", "c")}, true},
		"no member yet":     {engine.Status{Last: 10, Membership: votersNamed("a", "b")}, false},
	} {
		if got := health.MayGrow("c", &c.status, 10); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// soundReports returns the reports of fit voters, of which the first leads.
func soundReports(ids ...engine.NodeID) health.Reports {
	reports := health.Reports{}
	for i, id := range ids {
		s := service.ReplicaStatus{Node: id, Reachable: true, Role: "follower", Leader: ids[0], First: 1, Last: 100, Commit: 100}
		if s.Machine.State = "running"; i == 0 {
			s.Role = "leader"
		}
		reports[id] = health.Report{Status: s, Membership: votersNamed(ids...)}
	}
	return reports
}

func editReport(id engine.NodeID, edit func(*health.Report)) func(health.Reports) {
	return func(reports health.Reports) {
		r := reports[id]
		edit(&r)
		reports[id] = r
	}
}

func TestPermits(t *testing.T) {
	type edits = []func(health.Reports)
	var (
		silent  = func(id engine.NodeID) func(health.Reports) { return func(rs health.Reports) { delete(rs, id) } }
		refuses = editReport("a", func(r *health.Report) { r.NoRoom = "full" })
		deposed = editReport("a", func(r *health.Report) { r.Status.Role = "candidate" })
		behind  = func(rs health.Reports) {
			editReport("c", func(r *health.Report) { r.Status.Last, r.Status.Commit = 10, 10 })(rs)
			editReport("a", func(r *health.Report) { r.Followers = map[engine.NodeID]health.Follower{"c": {CatchUp: time.Minute}} })(rs)
		}
		offers = func(first engine.Position, bytes int64) func(health.Reports) {
			return editReport("a", func(r *health.Report) { r.Status.First, r.SnapshotBytes = first, bytes })
		}
	)
	ask := func(p *health.Permits, second int64, bIsShort bool, edits edits) engine.Position {
		reports, answers := soundReports("a", "b", "c"), health.Survey{}
		for _, edit := range edits {
			edit(reports)
		}
		for id, r := range reports {
			a := health.Answer{Reached: true, Reports: map[engine.UUID]health.Report{{}: r}}
			if id == "b" && bIsShort {
				a.Info.Short = []service.Room{{Resource: service.Disk}}
			}
			answers[id] = a
		}
		return p.Next(time.Unix(second, 0), "c", engine.UUID{}, answers, withFree(64))
	}
	for name, c := range map[string]struct {
		edits         edits
		atOnce, later engine.Position
	}{
		"the group grows without it":    {},
		"another voter is lost":         {edits{behind, silent("b")}, 0, health.Unlimited},
		"no leader is elected":          {edits{deposed}, 0, health.Unlimited},
		"it is cut off":                 {edits{silent("a"), silent("b")}, 0, 0},
		"only deletes come":             {edits{refuses}, health.Unlimited, health.Unlimited},
		"much comes before the deletes": {edits{refuses, behind}, 0, 0},
		"a snapshot fits":               {edits{behind, offers(90, 50)}, 89, 89},
		"a snapshot does not fit":       {edits{behind, offers(90, 60)}, 0, 0},
		"a snapshot of unknown size":    {edits{behind, offers(90, 0)}, 0, 0},
		"it would get the log":          {edits{behind, offers(11, 50)}, 0, 0},
	} {
		var p health.Permits
		if atOnce, later := ask(&p, 1, false, c.edits), ask(&p, 10, false, c.edits); atOnce != c.atOnce || later != c.later {
			t.Errorf("%s: %d, and later %d", name, atOnce, later)
		}
	}

	var p health.Permits
	ask(&p, 1, false, edits{silent("b")})
	ask(&p, 10, false, edits{silent("b")})
	if ask(&p, 11, true, nil) != health.Unlimited {
		t.Error("two voters without room leave the group to each other")
	}
	if ask(&p, 12, false, nil) != 0 {
		t.Error("the permit outlasts the need")
	}
}

func TestIsReplaced(t *testing.T) {
	onD := func(edit func(*health.Report)) func(*catalogue.Group, health.Reports) {
		return func(_ *catalogue.Group, rs health.Reports) { editReport("d", edit)(rs) }
	}
	for name, doubt := range map[string]func(*catalogue.Group, health.Reports){
		"":                       func(*catalogue.Group, health.Reports) {},
		"it is placed again":     func(g *catalogue.Group, _ health.Reports) { g.Placed = append(g.Placed, "c") },
		"a move is under way":    func(g *catalogue.Group, _ health.Reports) { g.Move = new(catalogue.Move) },
		"the group has shrunk":   func(g *catalogue.Group, _ health.Reports) { g.Replicas = 4 },
		"it was recovered":       func(g *catalogue.Group, _ health.Reports) { g.Incarnation++ },
		"its log is in memory":   func(g *catalogue.Group, _ health.Reports) { g.Durability = "memory" },
		"it is the system group": func(g *catalogue.Group, _ health.Reports) { g.System = true },
		"it is switching":        func(g *catalogue.Group, _ health.Reports) { g.Switch = new(service.Switch) },
		"no leader answers":      func(_ *catalogue.Group, rs health.Reports) { delete(rs, "a") },
		"a voter is silent":      func(_ *catalogue.Group, rs health.Reports) { delete(rs, "d") },
		"a voter lacks the log":  onD(func(r *health.Report) { r.Membership.ID-- }),
		"a voter has no state":   onD(func(r *health.Report) { r.Status.Machine.State = "starting" }),
		"a voter is quarantined": onD(func(r *health.Report) { r.Status.Machine.State = "quarantined" }),
		"a voter was recovered":  onD(func(r *health.Report) { r.Incarnation++ }),
		"it is still a member": func(_ *catalogue.Group, rs health.Reports) {
			editReport("a", func(r *health.Report) {
				r.Membership.Members = append(r.Membership.Members, engine.Member{ID: "c", Suffrage: engine.Learner})
			})(rs)
		},
	} {
		var g catalogue.Group
		g.Replicas, g.Placed = 3, []engine.NodeID{"a", "b", "d"}
		reports := soundReports(g.Placed...)
		if doubt(&g, reports); health.IsReplaced("c", 0, &g, reports) != (name == "") {
			t.Errorf("wrong if %q", name)
		}
	}
}

func TestSnapshotFits(t *testing.T) {
	disk := withFree(64 << 20)
	if !health.SnapshotFits(disk, health.RoomForSnapshot(disk.Free+1<<20)) {
		t.Error("a snapshot that was taken for a disk does not fit after one more file of the log")
	}
	if health.SnapshotFits(disk, disk.Free) {
		t.Error("a snapshot may take the last byte")
	}
	if !health.SnapshotFits(service.Room{}, 1) {
		t.Error("a disk of unknown size gets no snapshot")
	}
}
