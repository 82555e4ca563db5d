package vsr

import "testing"

// numberedMembers returns a membership with ids from 1 on, the voters first.
func numberedMembers(voters, learners int) Membership {
	var members []Member
	for i := range voters + learners {
		x := Member{ID: ID(i + 1), Role: Voter}
		if i >= voters {
			x.Role = Learner
		}
		members = append(members, x)
	}
	return NewMembership(members...)
}

// A change that exceeds a limit would be committed by a primary that is the only voter, and then
// could not be decoded.
func TestAllowedChanges(t *testing.T) {
	for _, c := range []struct {
		name             string
		voters, learners int
		id               ID
		role             Role
		want             bool
	}{
		{"remove one of two voters", 2, 0, 2, 0, true},
		{"remove the last voter", 1, 1, 1, 0, false},
		{"remove a stranger", 2, 0, 9, 0, false},
		{"add id 0", 1, 0, 0, Learner, false},
		{"add the last member that fits", 1, membersMax - 2, 99, Learner, true},
		{"add one member too many", 1, membersMax - 1, 99, Learner, false},
		{"promote the last voter that fits", VotersMax - 1, 1, VotersMax, Voter, true},
		{"promote one voter too many", VotersMax, 1, VotersMax + 1, Voter, false},
	} {
		m := numberedMembers(c.voters, c.learners)
		if got := m.allows(c.id, c.role, ""); got != c.want {
			t.Errorf("%s: allowed is %t", c.name, got)
		}
	}
}

// A proof (R2) needs every entry up to its op, not only the last one.
func TestProofNeedsEveryEntry(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*Replica)
		want   bool
	}{
		{"is durable", func(*Replica) {}, true},
		{"is trimmed, and its snapshot lost", func(r *Replica) { r.log.trim(2) }, false},
		{"may be superseded", func(r *Replica) { r.log.at(1).linked = false }, false},
		{"is damaged", func(r *Replica) { r.log.at(1).damaged = true }, false},
		{"is being written again", func(r *Replica) { r.log.at(1).ticket = 3 }, false},
	} {
		r := &Replica{log: newLog(1), durable: 2}
		r.log.extend(2)
		*r.log.at(1) = slot{linked: true, present: true, ticket: 1}
		*r.log.at(2) = slot{linked: true, present: true, ticket: 2}
		c.change(r)
		if got := r.isDurableTo(2); got != c.want {
			t.Errorf("op 1 %s: isDurableTo(2) is %t", c.name, got)
		}
	}
}

// A replica that has refused a log (D25) and is then removed reports the removal: it waits for no leader any more.
func TestRemovalEndsDispute(t *testing.T) {
	r := &Replica{id: 4, disputed: 2}
	r.retire(numberedMembers(3, 0))
	if got := r.trouble(); got != "removed from the group" {
		t.Errorf("the trouble is %q", got)
	}
}
