package repair

import "testing"

func TestWhichLeadersAreFollowed(t *testing.T) {
	for _, x := range []struct {
		lost    entryID
		follows bool // the leader of term 5
	}{
		{entryID{}, true},
		{entryID{Term: 5, Index: 9}, true},
		{entryID{Term: 6, Index: 9}, false},
		{UnknownEnd, false},
		{survivorsEnd, true},
		{entryID{Term: 6}, true}, // any number of entries of term 5 may be missing
	} {
		d := LostEnd{end: x.lost}
		if err := d.CheckLeader("n2", 5); (err == nil) != x.follows {
			t.Errorf("lost end %+v: %v", x.lost, err)
		}
	}
}
