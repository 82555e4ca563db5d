package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// An edit changes the catalogue or the reports before they are judged.
type edit func(*catalogue.State, Reports)

func ofC(change func(*service.ReplicaStatus)) edit {
	return func(_ *catalogue.State, rs Reports) {
		r := rs["c"]
		change(&r.Status)
		rs["c"] = r
	}
}

func machineErr(why string) edit { return ofC(func(s *service.ReplicaStatus) { s.Machine.Err = why }) }

func retried(tries int) edit {
	return ofC(func(s *service.ReplicaStatus) { s.Retry = &service.Retry{Tries: tries} })
}

func standing(st ...service.Standing) edit {
	return func(_ *catalogue.State, rs Reports) {
		r := rs["a"]
		r.Status.Digests = &service.DigestReport{Standings: st}
		rs["a"] = r
	}
}

// verdict gives some replicas a standing in the checks of the states.
func verdict(st service.StateStanding, nodes ...engine.NodeID) edit {
	return func(_ *catalogue.State, rs Reports) {
		r := rs["a"]
		r.Status.Digests = new(service.DigestReport)
		for _, st.Node = range nodes {
			r.Status.Digests.States.Standings = append(r.Status.Digests.States.Standings, st)
		}
		rs["a"] = r
	}
}

func missed(checks int) edit {
	return func(_ *catalogue.State, rs Reports) {
		r := rs["a"]
		r.Status.States.Checkable, r.Status.Digests = true, &service.DigestReport{States: service.StateVerdict{Misses: checks}}
		rs["a"] = r
	}
}

func leaderTimers(timers service.TimerStatus) edit {
	return func(_ *catalogue.State, rs Reports) {
		r := rs["a"]
		r.Status.Machine.Timers = timers
		rs["a"] = r
	}
}

func overloaded(node engine.NodeID, o service.Overload) edit {
	return func(_ *catalogue.State, rs Reports) {
		r := rs[node]
		r.Status.Overload = o
		rs[node] = r
	}
}

func awaitingRepair(nodes ...engine.NodeID) edit {
	return func(_ *catalogue.State, rs Reports) {
		for _, id := range nodes {
			r := rs[id]
			r.Status.AwaitsRepair = true
			if r.Status.Err != "" {
				r.Status.Retry = &service.Retry{}
			}
			rs[id] = r
		}
	}
}

func founded(_ *catalogue.State, rs Reports) {
	r := rs["a"]
	r.New = true
	rs["a"] = r
}

// takenOver gives c's name to e.
func takenOver(durability string) edit {
	return func(s *catalogue.State, _ Reports) {
		s.Groups[0].Durability = durability
		s.Node("c").Name, s.Node("c").Former, s.Node("e").Name = "n3~c", "n3", "n3"
	}
}

func TestProblemsAndTheirCommands(t *testing.T) {
	const status = "status g"
	halted := ofC(func(s *service.ReplicaStatus) {
		s.Machine = service.MachineStatus{State: "halted", Halted: &service.HaltedCommand{Position: 9, Number: 7}}
	})
	moving := func(s *catalogue.State, _ Reports) { s.Groups[0].Move = &catalogue.Move{From: "c", To: "d"} }
	for _, x := range []struct {
		picture string
		placed  int
		edit    edit
		names   string
		command string // of the first problem, after "diarchy group"
	}{
		{"Lff", 3, nil, "", ""},
		{"Lfs", 3, nil, "disk-slow", status},
		{"Lfb", 3, nil, "behind(quorum-at-risk)", status},
		{"Lfh", 3, nil, "disk-hangs(quorum-at-risk)", status},
		{"Hff", 3, nil, "leader-down(disk-hangs)", status},
		{"L--", 3, nil, "quorum-lost(unreachable)(unreachable)", status},
		{"f--", 3, nil, "quorum-lost(unreachable)(unreachable)(no-leader)", status},
		{"-", 1, nil, "no-leader(unreachable)", status},
		{"Lx-", 3, takenOver("disk"), "quorum-lost stopped gone", "recover --help"},
		{"fff", 3, nil, "no-leader", status},
		{"fff", 3, founded, "forming", status},
		{"f--", 3, founded, "forming", status},
		{"Lfb", 3, founded, "forming", status},
		{"Lff", 3, founded, "", ""},
		{"Lf-", 3, founded, "unreachable(quorum-at-risk)", status},
		{"ffx", 3, founded, "no-leader stopped", status},
		{"Lfm", 3, founded, "machine-down(quorum-at-risk)", status},
		{"Lfx", 3, ofC(func(s *service.ReplicaStatus) { s.Err = LostCommands }), "stopped(quorum-at-risk)", status},
		{"Lfx", 3, moving, "stopped(quorum-at-risk) moving", status},
		{"L-x", 3, retried(1), "quorum-lost-for-now unreachable stopped", status},
		{"L-x", 3, ofC(func(s *service.ReplicaStatus) { s.Retry = &service.Retry{InVain: true} }), "quorum-lost(unreachable) stopped", status},
		{"Lfx", 3, ofC(func(s *service.ReplicaStatus) { s.Retry = &service.Retry{InVain: true} }), "stopped(quorum-at-risk)", "replace g n3 n3"},
		{"fxx", 3, awaitingRepair("b", "c"), "quorum-lost(no-leader) stopped stopped", "recover --help"},
		{"fff", 3, awaitingRepair("b", "c"), "quorum-lost(no-leader)", "recover --help"},
		{"f-x", 3, awaitingRepair("c"), "quorum-lost(unreachable)(no-leader) stopped", status},
		{"fff", 3, awaitingRepair("c"), "no-leader", status},
		{"Lff", 3, awaitingRepair("b", "c"), "", ""},
		{"Lfx", 3, nil, "stopped(quorum-at-risk)", "replace g n3 n3"},
		{"Lfx", 3, retried(retriesWarnMin - 1), "stopped(quorum-at-risk)", status},
		{"Lfx", 3, retried(retriesWarnMin), "stopped(quorum-at-risk)", "replace g n3 n3"},
		{"Lfm", 3, machineErr("entries after 0 " + NotCovered), "machine-down(quorum-at-risk)", "rebuild g n3"},
		{"Lfm", 3, machineErr("open machine: file is not a database"), "machine-down(quorum-at-risk)", "rebuild g n3"},
		{"Lff", 3, func(s *catalogue.State, rs Reports) {
			halted(s, rs)
			machineErr("it dies on command 7: database disk image is malformed")(s, rs)
		}, "machine-down(quorum-at-risk)", "rebuild g n3"},
		{"Lff", 3, verdict(service.StateStanding{Differs: true}, "c"), "states-differ", "rebuild --help"},
		{"Lff", 3, verdict(service.StateStanding{Damaged: true}, "c"), "file-damaged", status},
		{"L", 1, verdict(service.StateStanding{Damaged: true}, "a"), "file-damaged", "rebuild g n1"},
		{"Lff", 3, verdict(service.StateStanding{Damaged: true}, "a", "b", "c"), "data-inconsistent", status},
		{"Lff", 3, verdict(service.StateStanding{MendedAt: time.Time{}.Add(time.Hour)}, "c"), "mended", status},
		{"Lff", 3, standing(service.Standing{Node: "c", Differs: 5, Cause: service.StateDamaged}), "quarantined", "rebuild g n3"},
		{"Lff", 3, missed(missesWarnMin), "states-unchecked", "check g"},
		{"Lff", 3, missed(missesWarnMin - 1), "", ""},
		{"Lff", 3, func(s *catalogue.State, rs Reports) { // the machine is not to be mended for that
			verdict(service.StateStanding{})(s, rs)
			ofC(func(s *service.ReplicaStatus) {
				s.Machine.SnapshotFailure, s.States.Damage = &service.SnapshotFailure{}, "page 7"
			})(s, rs)
		}, "file-damaged", status},
		{"Lfm", 3, machineErr("it ended while idle"), "machine-down(quorum-at-risk)", status},
		{"Lff", 3, ofC(func(s *service.ReplicaStatus) { s.Machine.SnapshotFailure = &service.SnapshotFailure{} }), "snapshots-fail", status},
		{"Lff", 3, leaderTimers(service.TimerStatus{Failing: 2}), "timers-fail", status},
		{"Lff", 3, leaderTimers(service.TimerStatus{Lag: timerLagMax}), "timers-lag", status},
		{"Lff", 3, ofC(func(s *service.ReplicaStatus) { s.Machine.NoticeFailure = "no such table" }), "notice-failed", status},
		{"Lff", 3, overloaded("a", service.Overload{Commands: service.Rates{Offered: 150, Served: 50}}), "overloaded", status},
		{"Lff", 3, overloaded("a", service.Overload{Commands: service.Rates{Offered: 70}, Queries: service.Rates{Offered: 70}}), "overloaded", status},
		{"Lff", 3, overloaded("b", service.Overload{Queries: service.Rates{Offered: 150, Served: 50}}), "overloaded", status},
		{"Lff", 3, leaderTimers(service.TimerStatus{Lag: timerLagMax - 1}), "", ""},
		{"Lff", 3, ofC(func(s *service.ReplicaStatus) { s.Machine.Timers = service.TimerStatus{Failing: 2, Lag: timerLagMax} }), "", ""},
		{"Lff", 3, halted, "halted(machine-down)", status},
		{"Lf-", 3, takenOver("disk"), "gone(quorum-at-risk)", "replace g n3 n3"},
		{"Lfl", 3, nil, "too-few-voters even-voters", "promote g n3"},
		{"L", 2, nil, "not-a-member too-few-voters", "remove g n2"},
		{"Lf-", 2, nil, "not-placed(quorum-at-risk)", "remove g n3"},
		{"Lf", 2, func(s *catalogue.State, _ Reports) { s.Groups[0].Replicas, s.Groups[0].Lost = 3, 1 }, "too-few-voters even-voters", "add-learner g n3"},
		{"Lff", 4, func(s *catalogue.State, rs Reports) { moving(s, rs); s.Groups[0].Replicas = 3 }, "moving", status},
		{"Lff", 3, standing(service.Standing{Node: "c", Differs: 5}), "quarantined", "rebuild g n3"},
		{"Lff", 3, standing(service.Standing{Node: "d", Differs: 5}), "", ""},
		{"Lff", 3, standing(service.Standing{Node: "b", Disputed: 5, Digest: 1}, service.Standing{Node: "c", Disputed: 5, Digest: 2}), "disputed", "rebuild --help"},
		{"Lff", 3, standing(service.Standing{Node: "b", Disputed: 5, Digest: 1}, service.Standing{Node: "c", Disputed: 5, Digest: 2, Differs: 5}), "quarantined", "rebuild g n3"},
		{"Lff", 3, standing(service.Standing{Node: "a", Silent: 85}), "not-compared", status},
		{"L", 1, standing(service.Standing{Node: "a", Silent: 85}), "", ""}, // the only replica needs no comparison
	} {
		s, rs := state(x.placed), reports(x.picture)
		if x.edit != nil {
			x.edit(s, rs)
		}
		found := Group(s, &s.Groups[0], rs).Health.Problems
		var names []string
		for _, p := range found {
			for _, s := range p.Covers {
				p.Name += "(" + s.Name + ")"
			}
			names = append(names, p.Name)
		}
		if strings.Join(names, " ") != x.names || len(found) > 0 && found[0].Command != "diarchy group "+x.command {
			t.Errorf("%s: %+v, expected %q with %q", x.picture, found, x.names, x.command)
		} else if x.command != "" && x.command != status && !strings.Contains(found[0].Text, found[0].Command) && found[0].Severity != service.Critical {
			t.Errorf("%s: %q does not name its command", x.picture, found[0].Text)
		}
	}
}

func TestGroupThatADisputeHasStoppedDoesNotServe(t *testing.T) {
	for name, d := range map[string]service.DigestReport{
		"disputed": {Standings: []service.Standing{{Node: "a", Disputed: 5, Digest: 1}, {Node: "b", Disputed: 5, Digest: 2}}},
		statesDiffer: {States: service.StateVerdict{Standings: []service.StateStanding{
			{Node: "a", Differs: true, DisputedHash: 1}, {Node: "b", Differs: true, DisputedHash: 2}}}},
	} {
		s, rs := state(3), reports("Lff")
		leader := rs["a"]
		leader.Status.Digests = &d
		rs["a"] = leader
		gs := Group(s, &s.Groups[0], rs)
		if p := gs.Health.Problems; gs.Health.Serves || len(p) != 1 || p[0].Name != name || !strings.Contains(p[0].Text, "takes no commands") {
			t.Errorf("%s: %+v", name, gs.Health)
		}
		if needed := NeededBy(&gs); needed != nil {
			t.Errorf("%s: the nodes %v may not restart", name, needed)
		}
	}
}

func TestDeployedGroupIsAdvisedToDeploy(t *testing.T) {
	s, rs := state(3), reports("Lff")
	s.Groups[0].Machine = "deployed:orders@1+3f"
	ofC(func(s *service.ReplicaStatus) { s.Machine.SnapshotFailure = &service.SnapshotFailure{} })(s, rs)
	if text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n"); !strings.Contains(text, "'diarchy deploy PATH --group g'") {
		t.Error(text)
	}
}

func TestNoSkipIsAdvisedForWhatANewBuildDiesOn(t *testing.T) {
	s, rs := state(3), reports("Lff")
	ofC(func(s *service.ReplicaStatus) {
		s.Machine = service.MachineStatus{State: "halted", Halted: &service.HaltedCommand{Position: 9, Number: 7, ByNewBuild: true}}
	})(s, rs)
	text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n")
	if !strings.Contains(text, "Put the former build back") || strings.Contains(text, "--skip") {
		t.Error(text)
	}
}

func TestAHaltedProgramIsMendedAsItWasInstalled(t *testing.T) {
	for machine, want := range map[string]string{"plugin:orders@1": "--upgrade NAME@VERSION", "deployed:orders@1+3f": "'diarchy deploy PATH --group g'"} {
		for _, tick := range []bool{false, true} {
			s, rs := state(3), reports("Lff")
			s.Groups[0].Machine = machine
			ofC(func(s *service.ReplicaStatus) {
				s.Machine = service.MachineStatus{State: "halted", Halted: &service.HaltedCommand{Position: 9, Number: 7, Tick: tick}}
			})(s, rs)
			if text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n"); !strings.Contains(text, want) {
				t.Errorf("%s: %s", machine, text)
			}
		}
	}
}

func TestGroupInMemoryWithoutALeaderNamesTheWayBack(t *testing.T) {
	for durability, want := range map[string]bool{"memory": true, "disk": false} {
		s, rs := state(3), reports("ff-")
		takenOver(durability)(s, rs)
		problems := Group(s, &s.Groups[0], rs).Problems
		if slices.ContainsFunc(problems, func(p string) bool { return strings.Contains(p, "save --stale") }) != want {
			t.Errorf("%s: %q", durability, problems)
		}
	}
}

// Advice must be a command that the cluster accepts.
func TestNoAdviceToUseANodeThatCannotHelp(t *testing.T) {
	s := state(3)
	s.Nodes[2].Name, s.Nodes[2].Former = "n2~c", "n2" // b has c's name now, and votes already
	if p := Group(s, &s.Groups[0], reports("Lf-")).Health.Problems[0]; p.Command != "diarchy group replace g n2~c n4" {
		t.Errorf("for a voter whose successor votes: %+v", p)
	}
	s = state(3)
	g := &s.Groups[0]
	s.Nodes, g.Placed, g.Lost = s.Nodes[:3], g.Placed[:2], 1
	s.Nodes[2].Draining = true
	if h := Group(s, g, reports("Lf")).Health; h.Wanted != 2 {
		t.Errorf("with only a draining node to spare: %+v", h)
	}
}

func TestNoReplicaIsAdvisedOnANodeThatIsDown(t *testing.T) {
	s := state(2)
	s.Groups[0].Replicas, s.Groups[0].Lost = 3, 1
	p := Group(s, &s.Groups[0], reports("Lf"), "c", "d", "e").Health.Problems[0]
	if p.Name != "too-few-voters" || p.Command != "diarchy group status g" || !strings.Contains(p.Text, "start it") {
		t.Errorf("%+v", p)
	}
}

func TestMissedComparisonCountsOnlyIfItLasts(t *testing.T) {
	for name, x := range map[string]struct {
		own  service.DigestReport
		want int
	}{
		"it has the digest by now":     {service.DigestReport{Marked: 85, Points: []service.DigestPoint{{Number: 85, Digest: 1}}}, 0},
		"it has a later one":           {service.DigestReport{Marked: 90, Points: []service.DigestPoint{{Number: 90}}}, 0},
		"it is not there yet":          {service.DigestReport{Marked: 80}, 0},
		"all will begin anew":          {service.DigestReport{Marked: 85, Blind: true}, 0},
		"it has a digest that differs": {service.DigestReport{Marked: 85, Points: []service.DigestPoint{{Number: 85, Digest: 2}}}, 1},
		"it has passed without one":    {service.DigestReport{Marked: 85, Points: []service.DigestPoint{{Number: 80}}}, 1},
	} {
		s, rs := state(3), reports("Lff")
		standing(service.Standing{Node: "c", Silent: 85})(s, rs)
		d := rs["a"].Status.Digests
		d.Marked, d.Judged, d.Right = 85, 85, 1
		ofC(func(s *service.ReplicaStatus) { s.Digests = &x.own })(s, rs)
		if got := Group(s, &s.Groups[0], rs).Problems; len(got) != x.want {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestStoppedNodesAreOneProblem(t *testing.T) {
	const lastResort = ". If that can never be done, see 'diarchy group recover --help'"
	for picture, want := range map[string]string{
		"Lf-":   "node n3 cannot be reached: start it again, or repair the network. Until then, one more loss stops these groups",
		"Lfff-": "node n5 cannot be reached: start it again, or repair the network",
		"f--":   "the quorum is lost: n2 and n3 cannot be reached; start n2 or n3, or repair the network" + lastResort,
		"f----": "the quorum is lost: n2, n3, n4 and n5 cannot be reached; start 2 of them, or repair the network" + lastResort,
		"-":     "no replica answers: n1 cannot be reached; start n1, or repair the network",
	} {
		s := twoGroups(len(picture))
		sv := survey(s, picture, picture)
		for i, c := range picture {
			if c == '-' {
				delete(sv, nodeAt(i))
			}
		}
		got := Cluster(s, sv).Problems
		if len(got) != 1 || got[0].Text != want || len(got[0].Groups) != 2 || got[0].Command != "diarchy members" && got[0].Command != "diarchy group status g" {
			t.Errorf("%s: %+v", picture, got)
		}
	}
}

func TestNoChangeIsAdvisedWithoutTheLeadersThatItNeeds(t *testing.T) {
	for pictures, want := range map[[2]string]string{{"Lfx", "Lff"}: "replace g n3 n3", {"ffx", "Lff"}: "status g", {"Lfx", "fff"}: "status g"} {
		s := twoGroups(3)
		s.Groups[1].System = true
		all := Cluster(s, survey(s, pictures[:]...)).Problems
		if p := all[slices.IndexFunc(all, named("stopped"))]; p.Command != "diarchy group "+want || !strings.Contains(p.Text, "replace g n3 n3") {
			t.Errorf("%v: %+v", pictures, p)
		}
	}
}

func TestRiskSaysWhetherTheMajorityIsGone(t *testing.T) {
	for picture, want := range map[string]string{"Lfb": "2 of 3 voters work; one more lost", "L-b": "only 1 of 3 voters work, and 2 are needed"} {
		s := state(3)
		if got := Group(s, &s.Groups[0], reports(picture)).Problems; !strings.Contains(strings.Join(got, "\n"), want) {
			t.Errorf("%s: %q", picture, got)
		}
	}
}

func TestKeysAreToBeDeletedOnlyOnANodeThatHasSome(t *testing.T) {
	for _, c := range []struct {
		machine string
		node    int
		hasKeys bool
	}{{"builtin:kv", 0, true}, {"builtin:kv", 4, false}, {"plugin:shop", 0, false}} {
		s := state(3)
		s.Groups[0].Machine = c.machine
		a := Answer{Reached: true, Info: service.NodeInfo{Short: []service.Room{{Resource: "disk", Size: 1}}}}
		if p := nodeProblems(s, &s.Nodes[c.node], &a)[0]; strings.Contains(p.Command, "kv delete") != c.hasKeys {
			t.Errorf("%+v: %+v", c, p)
		}
	}
}

// During a handover, a follower can still name the former leader.
func TestFormerLeaderIsNotCalledFit(t *testing.T) {
	s, rs := state(3), reports("fff")
	for id, r := range rs {
		r.Status.Leader = "a"
		rs[id] = r
	}
	if found := Group(s, &s.Groups[0], rs).Health.Problems; len(found) != 1 || !strings.Contains(found[0].Text, "n1 has stepped down") {
		t.Errorf("%+v", found)
	}
}

// The advice for a shared log that is gone is a restart, which would discard the state in memory.
func TestDeletedDataDirectoryCoversItsSharedLog(t *testing.T) {
	for dataDirErr, want := range map[string]string{"": "shared-log-fails", "/data " + goneText: filesGone} {
		s := state(3)
		a := Answer{Reached: true, Info: service.NodeInfo{SharedLogErr: "/data/shared-log " + goneText, DataDirErr: dataDirErr}}
		if found := nodeProblems(s, &s.Nodes[0], &a); len(found) != 1 || found[0].Name != want {
			t.Errorf("%+v, want only %s", found, want)
		}
	}
}
