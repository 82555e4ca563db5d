package digests

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// BenchmarkDigest measures the digest of one command of 256 bytes.
func BenchmarkDigest(b *testing.B) {
	entries, results := make([]fsm.Entry, 512), make([]fsm.Result, 512)
	for i := range entries {
		entries[i] = fsm.Entry{Index: uint64(i), Data: make([]byte, 256)}
		results[i].Value = make([]byte, 16)
	}
	b.ReportAllocs()
	var d State
	for b.Loop() {
		d.Add(entries, results)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(entries)), "ns/command")
}

// compared lets voters with the given states take a digest after command 1, and compares these. The state "" is that of
// a member whose digest is still expected, and "down" that of one without a machine. After "learner " comes a learner's.
func compared(t *testing.T, states ...string) (leader *State, proposed bool) {
	var members []Member
	for i, state := range states {
		state, learns := strings.CutPrefix(state, "learner ")
		d := &State{DigestReport: service.DigestReport{Marked: 1}}
		if state != "" {
			d.AddPoint(1, []byte(state))
		}
		leader = cmp.Or(leader, d)
		members = append(members, Member{Node: engine.NodeID(fmt.Sprint(i)), Voter: !learns, Report: &d.DigestReport, Expected: state != "down", NoMachine: state == "down"})
	}
	c := Next(&leader.DigestReport, members, 1)
	if c == nil {
		return leader, false
	}
	var read Comparison
	if !read.Read(&codec.Decoder{Rest: c.Encode()[1:]}) {
		t.Fatalf("%+v cannot be read", c)
	}
	leader.FindDivergent(&read)
	return leader, true
}

func TestOnlyAMajorityQuarantines(t *testing.T) {
	for _, c := range []struct {
		states                []string
		proposed              bool
		quarantined, disputed int
	}{
		{[]string{"a", "a", "a"}, true, 0, 0},
		{[]string{"b", "a", "a"}, true, 1, 0},
		{[]string{"a", "b", "c"}, true, 0, 3},
		{[]string{"a", "b", "down"}, true, 0, 2},
		{[]string{"a", "a", "down"}, true, 0, 0},
		{[]string{"a", "b", ""}, false, 0, 0},
		{[]string{"a", "learner a"}, true, 0, 0},
		{[]string{"a", "learner b", "learner b"}, true, 0, 3},
		{[]string{"a", "down", "down", "learner b"}, true, 0, 2},
		{[]string{"learner b", "a", "learner a"}, true, 1, 0},
	} {
		d, proposed := compared(t, c.states...)
		quarantined, disputed := 0, 0
		for _, s := range d.Standings {
			quarantined, disputed = quarantined+int(s.Differs), disputed+int(s.Disputed)
		}
		if proposed != c.proposed || quarantined != c.quarantined || disputed != c.disputed || d.Quarantined("0") != (quarantined > 0) {
			t.Errorf("%+v: proposed: %v; %+v", c, proposed, d.Standings)
		}
	}
}

func TestAnOnlyVoterDoesNotOutvoteALateLearner(t *testing.T) {
	for state, isCompared := range map[string]bool{"right": true, "other": false} {
		var voter, learner State
		voter.Marked = 1
		voter.AddPoint(1, []byte("right"))
		learner.AddPoint(1, []byte(state))
		members := []Member{{Node: "a", Voter: true, Report: &voter.DigestReport}, {Node: "b"}}
		voter.FindDivergent(Next(&voter.DigestReport, members, 1))
		members[1].Report, members[1].Expected = &learner.DigestReport, true
		if c := Next(&voter.DigestReport, members, 1); c != nil {
			voter.FindDivergent(c)
		}
		if s := voter.Standing("b"); s.Differs != 0 || s.Late() == isCompared {
			t.Errorf("with the state %q: %+v", state, s)
		}
	}
}
