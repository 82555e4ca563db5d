package digests

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// panelOf makes a member a, b, c… of each word, with a result of the open check. A word's digit is the hash. Its letters say: d the
// file is damaged, x it is down, h it is halted by damage, b another build, i another interpreter, r a replay's finding, l a learner,
// c a copy, k it has kept a former build's file, n it has executed the whole log.
func panelOf(d *State, words string, now time.Time) *Panel {
	p := &Panel{Report: &d.DigestReport, Now: now}
	for i, word := range strings.Fields(words) {
		has := func(letters string) bool { return strings.ContainsAny(word, letters) }
		r := service.ReplicaStatus{Node: engine.NodeID(rune('a' + i)), Suffrage: "voter", Digests: p.Report, Number: 7, Applied: 1 << 40}
		r.Machine = service.MachineStatus{State: "running", Build: &service.Build{SHA256: "one", Interpreter: "CPython 3.11"}}
		r.States.Checkable = true
		r.States.Result = service.StateResult{At: max(d.States.Open.At, d.States.Last.At), Took: time.Millisecond}
		if has("k") {
			r.States.FormerBuildTo, r.States.UnconfirmedFrom = 5, 6
		} else if has("n") {
			r.States.UnconfirmedFrom = 1
		}
		if has("c") {
			r.States.CopiedAt = 5
		}
		if word[0] <= '9' {
			r.States.Result.Hash = uint64(word[0] - '0')
		}
		if r.States.Result.Passed = !has("d"); has("d") {
			r.States.Result.Finding = "row 3 missing from index"
		}
		switch {
		case has("x"):
			r = service.ReplicaStatus{Node: r.Node, Suffrage: r.Suffrage}
		case has("h"):
			r.States, r.Machine.State, r.Machine.Err = service.StateStatus{}, "halted", "database disk image is malformed"
		case has("b"):
			r.Machine.Build.SHA256 = "two"
		case has("i"):
			r.Machine.Build.Interpreter = "CPython 3.13"
		case has("r"):
			r.Machine.Replay = &service.Replay{AnswersOnly: true}
		case has("l"):
			r.Suffrage = "learner"
		}
		p.Members = append(p.Members, r)
	}
	return p
}

// judge takes a check through the log's encoding.
func judge(t *testing.T, d *State, words string, now time.Time, cost time.Duration) {
	t.Helper()
	d.OpenCheck(service.StateCheck{At: d.States.Last.At + 10, Number: 7, Time: now})
	sent := panelOf(d, words, now).Results(0)
	sent.Cost = cost
	var got Results
	if !got.Read(&codec.Decoder{Rest: sent.Encode()[1:]}) || !d.JudgeStates(&got, now) {
		t.Fatalf("the results of %q were not taken", words)
	}
}

// verdictOf has a letter for each member: Q or F quarantined for its state or its file, d damaged, ? differs, V vouched for, - else.
func verdictOf(d *State) (out string) {
	for _, s := range d.States.Standings {
		switch q := d.Standing(s.Node); {
		case q != nil && q.Cause == service.StateDiffers:
			out += "Q"
		case q != nil && q.Cause == service.StateDamaged:
			out += "F"
		case s.Damaged:
			out += "d"
		case s.Differs:
			out += "?"
		case s.Vouched:
			out += "V"
		default:
			out += "-"
		}
	}
	return out
}

func TestVerdictOnStates(t *testing.T) {
	for _, c := range []struct{ why, results, want string }{
		{"all agree", "1 1 1", "VVV"},
		{"a majority outvotes", "1 1 2", "VVQ"},
		{"also the leader", "2 1 1", "QVV"},
		{"and a learner", "1 1 1 2l", "VVVQ"},
		{"replays of another build's commands are no witnesses", "1k 2n 2n", "???"},
		{"those of the same build are", "1 2n 2n", "QVV"},
		{"and so are the former build's files", "1k 1k 2n", "VVQ"},
		{"all differ", "1 2 3", "???"},
		{"two have no majority", "1 2", "??"},
		{"voters that are down count", "1 1 2 x x", "--?--"},
		{"learners are no majority", "1 1l 1l 2 x", "---?-"},
		{"nor do they outvote one", "1 1 2 2l 2l 2l", "VVQQQQ"},
		{"an only voter does not outvote its learner", "1 2l", "??"},
		{"nor two that agree", "1 2l 2l", "?--"},
		{"unless one agrees with it", "1 1l 2l", "V-Q"},
		{"a copy is no second witness", "1 1c 2", "???"},
		{"nor for an only voter", "1 1lc 2l 2l", "??--"},
		{"but it counts for the majority", "1 1 1c 2 x", "VVVQ-"},
		{"and can be outvoted", "1 1 2c", "VVQ"},
		{"copies can agree", "1c 1c 1c", "VVV"},
		{"its state may replace a damaged file", "1 dl", "VF"},
		{"the loser has another build", "1 1 2b", "VV?"},
		{"the loser has another interpreter", "1 1 2i", "VV?"},
		{"one of the majority has another build", "1 1b 2", "--?"},
		{"one of the majority has a replay's finding", "1 1r 2", "--?"},
		{"one of the majority has a damaged file", "1 1d 2", "-F?"},
		{"different builds can agree", "1 1b 1i", "---"},
		{"a damaged index", "1d 1 1", "FVV"},
		{"a file that cannot be dumped", "d 1 1", "FVV"},
		{"a machine that dies of its file", "1 1 h", "VVF"},
		{"one that has passed is enough", "1d 1 x", "F--"},
		{"but not with another SQLite", "1d 1i x", "d--"},
		{"nor a learner", "1d 1l", "d-"},
		{"nor one that has lost the faulty row", "1d 1d 2", "dd?"},
		{"all are damaged", "1d 1d 1d", "ddd"},
		{"a lone replica", "d", "d"},
	} {
		var d State
		if judge(t, &d, c.results, noon, 0); verdictOf(&d) != c.want {
			t.Errorf("%s: %q gives %s, expected %s", c.why, c.results, verdictOf(&d), c.want)
		}
	}
}

func TestWhichStatesStopAGroup(t *testing.T) {
	for _, c := range []struct {
		why    string
		checks []string
		stops  bool
	}{
		{"all differ", []string{"1 2 3"}, true},
		{"the third is down", []string{"1 2 x"}, true},
		{"two of five are no majority", []string{"1 1 2 x x"}, true},
		{"a check that a voter misses decides nothing", []string{"1 2 3", "1 x x"}, true},
		{"a voter returns and makes a majority", []string{"1 2 x", "1 2 1"}, false},
		{"a majority also clears those that are down", []string{"1 2 3 4 5", "1 1 1 x x"}, false},
		{"a fixed build makes the states equal", []string{"1 2 x x", "3 3 x x"}, false},
		{"a copy counts", []string{"1 1c 2"}, false},
		{"learners do not", []string{"1 2l 3l"}, false},
		{"other builds may write other bytes", []string{"1 2b x"}, false},
		{"so may other interpreters", []string{"1 2i x"}, false},
		{"a corrupt file explains the difference", []string{"1 2d x"}, false},
	} {
		var d State
		for _, results := range c.checks {
			judge(t, &d, results, noon, 0)
		}
		var ms engine.Membership
		for _, r := range panelOf(&d, c.checks[0], noon).Members {
			m := engine.Member{ID: r.Node, Suffrage: engine.Learner}
			if votes(&r) {
				m.Suffrage = engine.Voter
			}
			ms.Members = append(ms.Members, m)
		}
		if got := d.VotersDisagree(ms); got != c.stops {
			t.Errorf("%s: %q stops the group: %t", c.why, c.checks, got)
		}
	}
}

func TestVoterThatReturnsToAStoppedGroupIsCheckedAtOnce(t *testing.T) {
	var d State
	for range 3 {
		judge(t, &d, "1 2 x", noon, time.Minute)
	}
	soon := noon.Add(time.Minute)
	if panelOf(&d, "1 2 x", soon).IsCheckDue() || !panelOf(&d, "1 2 1", soon).IsCheckDue() {
		t.Error("expected a check only once the third voter is back")
	}
}

func TestACopyIsAWitnessOnceTheStatesHaveAgreed(t *testing.T) {
	var d State
	judge(t, &d, "1 1c 1", noon, 0)
	if judge(t, &d, "1 1c 2", noon, 0); verdictOf(&d) != "VVQ" {
		t.Error(verdictOf(&d))
	}
}

// Whatever the checks find, one after the other, a voter is left to serve.
func TestChecksNeverQuarantineEveryVoter(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		var d State
		var history []string
		voters := 1 + r.IntN(5)
		for range 6 {
			var words []string
			for range voters {
				words = append(words, []string{"1", "1", "2", "3", "1d", "2d", "d", "x", "h", "1b", "2b", "1r"}[r.IntN(12)])
			}
			history = append(history, strings.Join(words, " ")+" 1l")
			judge(t, &d, history[len(history)-1], noon, 0)
			if strings.Trim(verdictOf(&d)[:voters], "QF") == "" {
				t.Fatalf("%q: %s", history, verdictOf(&d))
			}
		}
	}
}

func TestVerdictOutlastsEqualAnswersAndAbsence(t *testing.T) {
	var d State
	judge(t, &d, "1 1 2 3 4", noon, 0)
	equal := &Comparison{Number: 9}
	for _, s := range d.States.Standings {
		equal.members = append(equal.members, memberDigest{node: s.Node, voter: true, word: digestKnown, digest: 5})
	}
	if d.FindDivergent(equal); verdictOf(&d) != "?????" {
		t.Errorf("after equal answers: %s", verdictOf(&d))
	}
	if judge(t, &d, "1 1 1 2 x", noon, 0); verdictOf(&d) != "VVVQ?" || d.States.Agreed.At != 0 {
		t.Errorf("with one replica down: %s, %+v", verdictOf(&d), d.States.Agreed)
	}
	equal.Number++
	if d.FindDivergent(equal); verdictOf(&d) != "VVVQ?" {
		t.Errorf("after more equal answers: %s", verdictOf(&d))
	}
}

func TestResultsOfAVoidCheckDoNotCount(t *testing.T) {
	var d State
	d.OpenCheck(service.StateCheck{At: 5, Time: noon})
	r := panelOf(&d, "1 1 2", noon).Results(0)
	d.VoidCheck(noon)
	if d.JudgeStates(r, noon) || d.OpenCheck(service.StateCheck{At: 9}) && d.JudgeStates(r, noon) || d.Quarantined("c") {
		t.Errorf("%+v", d.DigestReport)
	}
}

func TestResultsFitAnEntry(t *testing.T) {
	r := Results{Check: 1<<64 - 1, Cost: 1<<63 - 1, voters: 1 << 20}
	for i := range comparedMax {
		r.members = append(r.members, memberResult{node: engine.NodeID(fmt.Sprintf("%0*d", service.NameBytesMax, i))})
	}
	b := r.Encode()
	if len(b) > service.ControlBytesMax {
		t.Errorf("%d bytes", len(b))
	}
	for n := 1; n < len(b); n++ {
		if new(Results).Read(&codec.Decoder{Rest: b[1:n]}) {
			t.Fatalf("the first %d of %d bytes are taken", n, len(b))
		}
	}
}

func TestLeaderWaitsForResults(t *testing.T) {
	var d State
	d.OpenCheck(service.StateCheck{At: 5, Time: noon})
	p := panelOf(&d, "1 1 1", noon)
	p.Members[2].States = service.StateStatus{Checkable: true, Checking: 5}
	if p.Results(time.Minute) != nil {
		t.Error("the leader does not wait for a replica that is at work")
	}
	if r := p.Results(2 * time.Minute); r == nil || !d.JudgeStates(r, noon) || d.States.Misses != 1 {
		t.Errorf("the leader waits for ever, or counts no miss: %+v", d.States)
	}
}

// checksIn counts the checks of a day. The function changes the members each second.
func checksIn(t *testing.T, cost time.Duration, change func(second int, members []service.ReplicaStatus)) (n int) {
	var d State
	judge(t, &d, "1 1 1", noon, cost)
	p := panelOf(&d, "1 1 1", noon)
	for second := range 24 * 3600 {
		p.Now = noon.Add(time.Duration(second+1) * time.Second)
		if change(second, p.Members); p.IsCheckDue() {
			judge(t, &d, "1 1 1", p.Now, cost)
			p = panelOf(&d, "1 1 1", p.Now)
			n++
		}
	}
	return n
}

func TestPaceOfChecks(t *testing.T) {
	rests := func(int, []service.ReplicaStatus) {}
	writes := func(_ int, m []service.ReplicaStatus) { m[0].Number++ }
	restarts := func(_ int, m []service.ReplicaStatus) { m[1].States.Result = service.StateResult{} }
	complains := func(_ int, m []service.ReplicaStatus) { m[1].States.Damage = "malformed" }
	once := func(f func(int, []service.ReplicaStatus)) func(int, []service.ReplicaStatus) {
		return func(second int, m []service.ReplicaStatus) {
			if second < 3 {
				f(second, m)
			} else {
				m[1].States.Result.At, m[1].States.Damage = m[0].States.Result.At, ""
			}
		}
	}
	const small, large = 100 * time.Millisecond, 85 * time.Second
	for _, c := range []struct {
		why    string
		cost   time.Duration
		change func(int, []service.ReplicaStatus)
		want   int
	}{
		{"a group at rest", small, rests, 1},
		{"a small state", small, writes, 24 * 60},
		{"a large state", large, writes, 20},
		{"a start", small, once(restarts), 1},
		{"a start with a large state waits", large, once(restarts), 1},
		{"starts without end", time.Second, restarts, 24*3600/costFactor + 1},
		{"damage that no check finds", large, complains, 21},
	} {
		if got := checksIn(t, c.cost, c.change); got != c.want {
			t.Errorf("%s: %d checks in a day, expected %d", c.why, got, c.want)
		}
	}
}

func TestWhenACheckIsDue(t *testing.T) {
	for _, c := range []struct {
		why    string
		cost   time.Duration
		after  time.Duration
		change func(*State, *Panel)
		want   bool
	}{
		{"a start", time.Second, 3 * time.Second, func(_ *State, p *Panel) { p.Members[2].States.Result.At = 0 }, true},
		{"a start, with a large state", time.Minute, time.Minute, func(_ *State, p *Panel) { p.Members[2].States.Result.At = 0 }, false},
		{"damage, with a large state", time.Minute, 3 * time.Second, func(_ *State, p *Panel) { p.Members[2].States.Damage = "x" }, true},
		{"an upgrade", time.Second, 3 * time.Second, func(d *State, _ *Panel) { d.VoidCheck(noon) }, true},
		{"a finding, with a large state", time.Minute, time.Minute, func(d *State, _ *Panel) {
			d.States.Standings[0].Differs = true
		}, false},
		{"a finding, and another replica's rebuild", time.Minute, 3 * time.Second, func(d *State, _ *Panel) {
			d.States.Standings[0].Differs = true
			d.StateWasRebuilt("b", noon)
		}, true},
		{"a finding, and a new file", time.Minute, 3 * time.Second, func(d *State, p *Panel) {
			d.States.Standings[2].Damaged, p.Members[2].States.Result.At = true, 0
		}, true},
		{"the last check had a wrong clock", time.Minute, -365 * 24 * time.Hour, func(*State, *Panel) {}, true},
	} {
		var d State
		judge(t, &d, "1 1 1", noon, c.cost)
		p := panelOf(&d, "1 1 1", noon.Add(c.after))
		if c.change(&d, p); p.IsCheckDue() != c.want {
			t.Errorf("%s: expected %v", c.why, c.want)
		}
	}
}

func TestANewBuildIsComparedBeforeTheLastCheckIsPaidFor(t *testing.T) {
	for _, c := range []struct {
		checks         int
		checked, later string
		want           bool
	}{
		{1, "1 1 1", "1 1 1 1", false},
		{1, "1 1 1", "1 1 1 1b", true},
		{1, "1 1 1", "1 1 x 1i", true},
		{1, "1 1 1b", "1 1 1b 1b", false},
		{1, "1 1 1 2b", "1 1 1 2b", false},
		{2, "1 1 1 2b", "1 1 1 2b 2b", true},
		{newBuildAdvance + 1, "1 1 1", "1 1 1 1b", false},
	} {
		var d State
		for range c.checks {
			judge(t, &d, c.checked, noon, time.Minute)
		}
		if got := panelOf(&d, c.later, noon.Add(gapMin)).IsCheckDue(); got != c.want {
			t.Errorf("%q after %d checks of %q: due is %v", c.later, c.checks, c.checked, got)
		}
	}
}

func TestCheckWaitsAWhileForAMachineThatStarts(t *testing.T) {
	p := panelOf(new(State), "1 1 1", noon)
	if p.PutsOffCheck(0) {
		t.Error("it waits although all machines run")
	}
	if p.Members[2].Machine.State = "starting"; !p.PutsOffCheck(time.Second) || p.PutsOffCheck(startWithin) {
		t.Error("it does not wait, or for ever")
	}
	if p.Members[1].States.Damage = "malformed"; p.PutsOffCheck(0) {
		t.Error("it waits while queries fail")
	}
}

func TestReplicaThatTakesNoPartIsGivenAReason(t *testing.T) {
	var d State
	judge(t, &d, "1 1 x", noon, 0)
	p := panelOf(&d, "1 1 1", noon)
	p.Members[2].Reachable, p.Members[2].States = true, service.StateStatus{}
	if outcome, detail := p.Outcome(&p.Members[2]); outcome != service.StateNotChecked || !strings.Contains(detail, "short of disk") {
		t.Errorf("%s: %q", outcome, detail)
	}
}

func TestWhoIsRebuilt(t *testing.T) {
	var d State
	next := func(words string, after time.Duration) engine.NodeID {
		return panelOf(&d, words, noon.Add(after)).NextToRebuild()
	}
	if judge(t, &d, "1 x 1d", noon, 0); !d.Quarantined("c") || next("1 x 1d", 0) != "" {
		t.Error("a replica is rebuilt from a state that no majority has")
	}
	judge(t, &d, "1 1 1d", noon, 0)
	if next("1 1 1d", 0) != "c" || next("1 1 x", 0) != "" || next("1 1 1b", 0) != "" ||
		next("1 1 1r", 0) != "" || next("1 1 1d", time.Hour) != "" {
		t.Error("only a replica that answers, with the majority's build, is rebuilt, and only just after a verdict")
	}
	d.StateWasRebuilt("c", noon)
	d.Readmit("c", 7)
	if judge(t, &d, "1 1 2", noon.Add(23*time.Hour), 0); !d.Quarantined("c") || next("1 1 2", 23*time.Hour) != "" {
		t.Error("a replica is rebuilt twice in a day")
	}
	if !panelOf(&d, "1 1 2", noon.Add(25*time.Hour)).IsCheckDue() {
		t.Error("no check prepares the next day's rebuild")
	}
	if judge(t, &d, "1 1 2", noon.Add(25*time.Hour), 0); next("1 1 2", 25*time.Hour) != "c" {
		t.Error("a replica is not rebuilt on the next day")
	}
}
