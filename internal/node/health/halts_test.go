package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

// haltedMember makes a member from letters: it is halted (h), has proposed the command (p), blames its disk (d), has
// a new build (n), met the command in a replay (r), was killed (k), cannot load a backup (b), has executed it (x), or is silent (-).
func haltedMember(letters string) service.ReplicaStatus {
	has := func(letter string) bool { return strings.Contains(letters, letter) }
	s := service.ReplicaStatus{Name: "n2", Reachable: !has("-"), Machine: service.MachineStatus{State: "replaying"}}
	if has("x") {
		s.Applied = 9
	}
	if has("h") {
		s.Machine.State = "halted"
		s.Machine.Halted = &service.HaltedCommand{Position: 9, Number: 7, Unanswered: has("p"), ByNewBuild: has("n"), InReplay: has("r")}
		s.Machine.Halted.Unexplained, s.Machine.Halted.Restore = has("k"), has("b")
	}
	if has("d") {
		s.Machine.Halted.NodeFault = "disk"
	}
	return s
}

func TestSkipRisk(t *testing.T) {
	for picture, want := range map[string]string{
		"hp h h":      "",
		"h h h":       "",
		"hp . .":      "",
		"hdp hd hd":   "",
		"hp h -":      "does not answer",
		"h h -":       "does not answer",
		"h h .":       "has not come to it",
		"hr hr hr":    "",
		"hd hd":       "no longer a member",
		"h hd":        "no longer a member",
		"hdp hd .":    "has not come to it", // it may have led next, and answered a retry
		"hdp hd hdr":  "before a restart",
		"hkp hk hkr":  "",
		"hk hk":       "no longer a member",
		"hkr hkr hkr": "before a restart",
		"hbp hb hb":   "",
		"hbr hbr hbr": "before a restart",
		"hx h h":      "an earlier state machine",
		"hp hn h":     "the former build",
	} {
		var members []service.ReplicaStatus
		for letters := range strings.FieldsSeq(picture) {
			members = append(members, haltedMember(letters))
		}
		got, mayPass := SkipRisk(members[0].Machine.Halted, members)
		if (got == "") != (want == "") || !strings.Contains(got, want) || mayPass != (want == "has not come to it") {
			t.Errorf("%s: %q, %v; want %q", picture, got, mayPass, want)
		}
	}
}

func TestNoSkipIsAdvisedThatCouldLoseAWrite(t *testing.T) {
	for _, x := range []struct{ picture, member, want string }{
		{"Lff", "hdp", "blames the disk of node n3"},
		{"L-f", "h", "node n2 does not answer"},
		{"L-f", "hb", "node n2 does not answer"},
	} {
		s, rs := state(3), reports(x.picture)
		ofC(func(s *service.ReplicaStatus) { s.Machine = haltedMember(x.member).Machine })(s, rs)
		if text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n"); !strings.Contains(text, x.want) || strings.Contains(text, "--skip") {
			t.Errorf("%s: %s", x.picture, text)
		}
	}
}

func TestSkipIsAdvisedForMemoryOnlyIfItIsSafe(t *testing.T) {
	for member, want := range map[string]bool{"hp": true, "hr": false} {
		s, rs := state(3), reports("Lff")
		for id, r := range rs {
			r.Status.Machine, r.Status.Applied = haltedMember(member).Machine, 8
			r.Status.Machine.Halted.NodeFault = "memory"
			rs[id] = r
		}
		if text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n"); strings.Contains(text, "--skip") != want {
			t.Errorf("%s: %s", member, text)
		}
	}
}

func TestTimeLimitIsAdvisedBeforeASkip(t *testing.T) {
	s, rs := state(3), reports("Lff")
	for id, r := range rs {
		r.Status.Machine, r.Status.Applied = haltedMember("hp").Machine, 8
		r.Status.Machine.Halted.TimedOut = true
		rs[id] = r
	}
	text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n")
	if before, _, skips := strings.Cut(text, "--skip"); !skips || !strings.Contains(before, "batch_deadline") || strings.Contains(text, "crashes") {
		t.Error(text)
	}
}
