package vsr

import "testing"

// A Notice leads into a later epoch only if its sender is a member of that epoch or of the one before (D10).
func TestNoticeOfLaterEpochNeedsAMember(t *testing.T) {
	for from, follows := range map[ID]bool{2: true, 3: true, 4: false} {
		r := newCandidate(t, 3, 0, "")
		next := NewMembership(Member{ID: 1, Role: Voter}, Member{ID: 2, Role: Voter})
		next.Epoch, next.Previous = 1, []ID{1, 2, 3}
		view := MakeView(1, 0)
		r.Step(&Message{Kind: Notice, From: from, To: 1, View: view, Members: &next})
		if (r.view == view) != follows {
			t.Errorf("after a Notice from %d the view is %s; want it to follow: %v", from, r.view, follows)
		}
	}
}
