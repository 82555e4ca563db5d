package digests

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// votersWith returns voters a, b, … with these digests of point 9. A voter without a digest is blind.
func votersWith(digests ...uint64) (members []Member) {
	for i, digest := range digests {
		report := &service.DigestReport{Blind: digest == 0}
		if digest != 0 {
			report.Points = []service.DigestPoint{{Number: 9, Digest: digest}}
		}
		members = append(members, Member{Node: engine.NodeID(rune('a' + i)), Voter: true, Expected: true, Report: report})
	}
	return members
}

func TestDigestsRestartUnlessThatHidesADispute(t *testing.T) {
	outvoted := []service.Standing{{Node: "b", Disputed: 5, Differs: 5}}
	for name, x := range map[string]struct {
		members   []Member
		standings []service.Standing
		want      bool
	}{
		"the others agree":           {votersWith(1, 1, 0), nil, true},
		"the others differ":          {votersWith(1, 2, 0), nil, false},
		"a dispute has been settled": {votersWith(1, 2, 0), outvoted, true},
	} {
		own := &service.DigestReport{Marked: 9, Points: x.members[0].Report.Points, Standings: x.standings}
		if c := Next(own, x.members, 9); c == nil || c.Restart != x.want {
			t.Errorf("%s: %+v", name, c)
		}
	}
}

// Voter a has missed the last comparison, so its standing has the digest of an earlier point.
func TestOutvotedSparesAVoterOfTheMajority(t *testing.T) {
	own := &service.DigestReport{Judged: 9, Standings: []service.Standing{
		{Node: "a", Disputed: 5, Digest: 7, Silent: 9}, {Node: "b", Disputed: 5, Digest: 2}, {Node: "c", Disputed: 9, Digest: 1},
	}}
	if got := Outvoted(own, votersWith(1, 2, 1)); got != "b" {
		t.Errorf("outvoted: %q", got)
	}
}
