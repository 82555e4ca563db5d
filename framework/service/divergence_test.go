package service

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestVotersDisagree(t *testing.T) {
	// One letter for each member. x and y: a disputed voter with that result; X and Y: such a learner;
	// q: quarantined in the dispute; r: rebuilt since the last comparison; o: compared before it; -: never compared.
	for members, want := range map[string]bool{
		"xy": true, "xy-": true, "xyo": true, "xyq": true, "xxyy": true, "xxy--": true, "xyr--": true, "xyrq": false,
		"xY": false, "xXY": false, "xq": false, "xx-Y": false, "xyr": false, "xxyr-": false, "rrr": false, "xyX": true,
	} {
		d, ms := &DigestReport{Judged: 9}, engine.Membership{}
		for i, letter := range members {
			m := engine.Member{ID: engine.NodeID(rune('a' + i)), Suffrage: engine.Voter}
			s := Standing{Node: m.ID}
			switch letter {
			case 'X', 'Y':
				m.Suffrage = engine.Learner
				s.Disputed, s.Digest = 5, uint64(letter-'A'+'a')
			case 'x', 'y':
				s.Disputed, s.Digest = 5, uint64(letter)
			case 'q':
				s.Disputed, s.Digest, s.Differs = 5, 'q', 9
			case 'r':
				s.Agreed = 9
			case 'o':
				s.Agreed = 8
			}
			if ms.Members = append(ms.Members, m); letter != '-' {
				d.Standings = append(d.Standings, s)
			}
		}
		if got := d.VotersDisagree(ms); got != want {
			t.Errorf("%s: %t, want %t", members, got, want)
		}
	}
}
