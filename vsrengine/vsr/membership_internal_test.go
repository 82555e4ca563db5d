package vsr

import (
	"reflect"
	"testing"
)

func TestDecodeMembershipLimits(t *testing.T) {
	largest := numberedMembers(1, membersMax-1)
	for _, c := range []struct {
		name string
		m    Membership
		ok   bool
	}{
		{"ends with a member without a name", numberedMembers(1, 0), true},
		{"has the most members, now and before", largest.With(2, Voter, ""), true},
		{"has too many members", numberedMembers(1, membersMax), false},
		{"has no voter", numberedMembers(0, 1), false},
	} {
		got, err := DecodeMembership(&Entry{Body: c.m.encode()})
		if (err == nil) != c.ok || c.ok && !reflect.DeepEqual(got, c.m) {
			t.Errorf("a membership that %s: decoded %+v, error %v", c.name, got, err)
		}
	}
}

// No op creates the membership of the last resort, so a later epoch can have a lower op.
func TestEpochOrdersMemberships(t *testing.T) {
	old, recovered := Membership{Epoch: 1, Op: 9}, Membership{Epoch: epochStep}
	if old.newer(&recovered) || !recovered.newer(&old) {
		t.Error("the op counts for more than the epoch")
	}
}

// A member may announce its epoch even if the list of previous members lacks it.
func TestNamedMembers(t *testing.T) {
	m := numberedMembers(1, 0)
	m.Previous = []ID{2}
	for id, want := range map[ID]bool{1: true, 2: true, 3: false} {
		if got := m.named(id); got != want {
			t.Errorf("named(%d) is %t", id, got)
		}
	}
}

func TestJoinerKnowsNoPrimary(t *testing.T) {
	if got := Joiner(4, "d").Members.Primary(0); got != 0 {
		t.Errorf("the primary is %d", got)
	}
}
