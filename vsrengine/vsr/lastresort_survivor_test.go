package vsr_test

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// firstVoters returns the members A, B and so on.
func firstVoters(n vsr.ID) []vsr.Member {
	var members []vsr.Member
	for id := range n {
		members = append(members, vsr.Member{ID: id + 1, Role: vsr.Voter})
	}
	return members
}

// recovered returns the replica's record as one of so many survivors.
func (s *stoppedReplica) recovered(t *testing.T, survivors vsr.ID) *vsr.Record {
	t.Helper()
	rec, err := vsr.Recovered(&s.State, firstVoters(survivors), s.cfg.PipelineMax)
	if err != nil {
		t.Fatal(err)
	}
	return rec
}

// A group is not recovered as an empty one because its only survivor cannot read its data.
func TestUnreadableSurvivor(t *testing.T) {
	for _, c := range []struct {
		name, disk      string
		snapshotDamaged bool
		survivors       vsr.ID
		want            error
	}{
		{"the first entry is missing", "A log=(1:a@0- 2:b@0)", false, 1, vsr.ErrUnreadable},
		{"there is only a damaged record", "A unplaced", false, 1, vsr.ErrUnreadable},
		{"there is only a damaged snapshot, and an entry of a dead view", "A view=1 log_view=1 dead=(1:q@0)", true, 1, vsr.ErrUnreadable},
		{"the log replaces the damaged snapshot", "A log=(1:a@0)", true, 1, nil},
		{"the group never had an entry", "A", false, 1, nil},
		{"another survivor may have the data", "A log=(1:a@0~ 2:b@0)", true, 2, nil},
	} {
		s := replicaWithDisk(t, "n=5", c.disk)
		s.SnapshotDamaged = c.snapshotDamaged
		if _, err := vsr.Recovered(&s.State, firstVoters(c.survivors), s.cfg.PipelineMax); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, expected %v", c.name, err, c.want)
		}
	}
}

func TestRecoverInMemoryRefused(t *testing.T) {
	only := firstVoters(1)[0]
	if _, err := vsr.RecoveredInMemory(&vsr.State{}, only); !errors.Is(err, vsr.ErrWiped) {
		t.Errorf("a wiped disk: %v", err)
	}
	s := replicaWithDisk(t, "n=3 memory", "A log=(1:a@0) snapshots=(1)")
	only.Role = vsr.Learner
	if _, err := vsr.RecoveredInMemory(&s.State, only); !errors.Is(err, vsr.ErrChange) {
		t.Errorf("a group without a voter: %v", err)
	}
}

// The operator chooses among the survivors by their contributions.
func TestContributed(t *testing.T) {
	for disk, want := range map[string]vsr.Contribution{
		"A":                               {},
		"A view=2 log_view=2 log=(1:a@1)": {View: 2, Last: 1},
		"A log=(1:a@0) unplaced":          {Last: 1, EndUnknown: true},
		"A view=1 log=(1:a@0) unplaced":   {Last: 1}, // the view change has recorded where the log ends
		"A view=2 log_view=2 log=(1:a@1 2:b@2~ 3:c@2)": {View: 1, Last: 1, Beyond: 2},
	} {
		s := replicaWithDisk(t, "n=3", disk)
		if got := vsr.Contributed(&s.State, s.cfg.PipelineMax); got != want {
			t.Errorf("%s: %+v, expected %+v", disk, got, want)
		}
	}
}

// A survivor does not vouch for an uncertain entry above a damaged one, although it still knows the damaged entry's header.
func TestSurvivorLinksNothingAboveDamage(t *testing.T) {
	s := replicaWithDisk(t, "n=5", "A view=1 log_view=1 log=(1:a@0~ 2:b@0 3:c@1- 4:d@1)")
	claims := s.Record.Log.Claims
	claims[1], claims[2] = vsr.Present, 0
	if claim := s.recovered(t, 2).Log.Claims[1]; claim != vsr.Present {
		t.Errorf("the claim for op 2 is %d", claim)
	}
}
