package vsr_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// stoppedReplica is a replica's settings and disk. A test may change both before it starts the replica.
type stoppedReplica struct {
	vsr.State
	cfg     vsr.Config
	cluster *cluster
}

// replicaWithDisk takes the arguments of the verbs "cluster" and "given".
func replicaWithDisk(t *testing.T, group, disk string) *stoppedReplica {
	t.Helper()
	s := &script{}
	s.block(t, &datadriven.TestData{Cmd: "cluster", CmdArgs: verbArguments(t, group+" stopped"), Input: "given " + disk})
	n, err := s.cluster.find(disk[:1])
	if err != nil {
		t.Fatal(err)
	}
	cfg := s.cluster.cfg
	cfg.ID = n.id
	return &stoppedReplica{n.disk.state(vsr.Nonce{Hi: 1}), cfg, s.cluster}
}

func verbArguments(t *testing.T, text string) []datadriven.CmdArg {
	t.Helper()
	_, args, err := datadriven.ParseLine("verb " + text)
	if err != nil {
		t.Fatal(err)
	}
	return args
}

// start returns the replica after its first writes are durable.
func (s *stoppedReplica) start(t *testing.T) *vsr.Replica {
	t.Helper()
	r, err := vsr.New(s.cfg, s.State)
	if err != nil {
		t.Fatal(err)
	}
	newBad().settle(r)
	return r
}

func TestStartRefused(t *testing.T) {
	s := replicaWithDisk(t, "n=3", "C")
	s.cfg.ID = 4
	if _, err := vsr.New(s.cfg, s.State); !errors.Is(err, vsr.ErrRemoved) {
		t.Errorf("a replica that its record does not name: %v", err)
	}
	s.cfg.ID, s.cfg.PipelineMax = 3, 0
	if _, err := vsr.New(s.cfg, s.State); err == nil {
		t.Error("a replica starts without a pipeline")
	}
}

// The only voter refuses to start if damage has taken an entry that no snapshot covers (D8).
func TestStartOfOnlyVoter(t *testing.T) {
	for _, c := range []struct {
		name, disk string
		want       error
	}{
		{"the last entry is damaged", "A log=(1:a@0 2:b@0~)", vsr.ErrNoCopy},
		{"an entry is missing beside a damaged record", "A log=(1:a@0 2:b@0~~ 3:c@0)", vsr.ErrNoCopy},
		{"the snapshot covers the damage", "A log=(1:a@0~ 2:b@0) snapshots=(1)", nil},
		{"a view change has recorded where the log ends", "A view=1 log=(1:a@0) unplaced", nil},
		{"the missing entry was never written", "A log=(1:a@0 2:b@0-)", nil},
		{"the damage is on the learner", "B log=(1:a@0 2:b@0~)", nil},
	} {
		s := replicaWithDisk(t, "n=1 learners=1", c.disk)
		if _, err := vsr.New(s.cfg, s.State); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, expected %v", c.name, err, c.want)
		}
	}
}

// A replica may crash after a received snapshot is durable and before its record is. It then takes the
// snapshot's members, but only those that it would have taken when it installed the snapshot.
func TestStartWithMembersOfSnapshot(t *testing.T) {
	three := newBad().members
	at := func(op vsr.Op, m vsr.Membership) vsr.Membership {
		m.Op = op
		return m
	}
	recorded := at(2, three.With(4, vsr.Learner, ""))
	for _, c := range []struct {
		name     string
		snapshot vsr.Membership
		want     string
	}{
		{"later members", at(3, recorded.With(5, vsr.Learner, "")), "ABCde"},
		{"earlier members", at(1, recorded.With(5, vsr.Learner, "")), "ABCd"},
		{"members without this replica", at(3, recorded.With(4, 0, "")), "ABCd"},
		{"members of another epoch", at(3, recorded.With(4, vsr.Voter, "")), "ABCd"},
	} {
		s := replicaWithDisk(t, "n=3 learners=1", "D log=(1:a@0 2:b@0 3:c@0) snapshots=(3)")
		s.Record.Members, s.Snapshots[0].Members = recorded, c.snapshot
		if got := s.start(t).Status().Members; membersText(&got) != c.want {
			t.Errorf("%s: %s, expected %s", c.name, membersText(&got), c.want)
		}
	}
}

// A snapshot shows that a later view has replaced a Reconfigure. That is still in the journal, at an op
// that is now committed, but it does not end the epoch.
func TestStartWithReplacedReconfigure(t *testing.T) {
	b := newBad()
	s := replicaWithDisk(t, "n=3", "C log=(1:a@1-) head=0 snapshots=(1)")
	next := b.members.With(2, 0, "")
	s.Slots = []vsr.Slot{{Entry: b.entry(1, vsr.Checksum(s.cfg.Seed), vsr.KindConfig, string(next.Encode()))}}
	if st := s.start(t).Status(); st.Members.Epoch != 0 {
		t.Errorf("the replica is in view %s", st.View)
	}
}

// A Reconfigure in the journal is found again, also if it is the first entry.
func TestStartWithReconfigure(t *testing.T) {
	b := newBad()
	s := replicaWithDisk(t, "n=3", "C commit=1")
	next := b.members.With(2, 0, "")
	s.Slots = []vsr.Slot{{Entry: b.entry(1, vsr.Checksum(s.cfg.Seed), vsr.KindConfig, string(next.Encode()))}}
	if st := s.start(t).Status(); st.Members.Epoch != 1 {
		t.Errorf("the replica is in view %s", st.View)
	}
}

// The journal may report a damaged record without an op as a slot. The log may then be longer than it looks.
func TestStartWithSlotOfUnknownOp(t *testing.T) {
	s := replicaWithDisk(t, "n=3", "C log=(1:a@0)")
	s.Slots = append(s.Slots, vsr.Slot{Damaged: true})
	if phase := s.start(t).Status().Phase; phase != vsr.RecoveringHead {
		t.Errorf("the replica is %s", phase)
	}
}

// A header without a checksum names no entry, whatever the record claims for it.
func TestStartWithBlankHeader(t *testing.T) {
	s := replicaWithDisk(t, "n=3", "C log=(1:a@0 2:b@0) commit=2")
	s.Record.Log.Headers[0] = vsr.Header{Op: 1}
	if applied := s.start(t).Status().Applied; applied != 2 {
		t.Errorf("applied %d of 2 ops", applied)
	}
}

// In disk mode, a replica that has never run does not start from a snapshot. In memory mode it does not
// start from a malformed one.
func TestVirginIgnoresSnapshot(t *testing.T) {
	for _, group := range []string{"n=1", "n=1 memory"} {
		s := replicaWithDisk(t, group, "A virgin log=(1:a@0) snapshots=(1)")
		if s.cfg.Memory {
			s.Snapshots[0].Members = vsr.Membership{}
		}
		if applied := s.start(t).Status().Applied; applied != 0 {
			t.Errorf("%s: started at op %d", group, applied)
		}
	}
}

// A repair may write an entry after later ones. If its header is lost, the op is unknown like any other gap.
func TestStartWithDamagedRepair(t *testing.T) {
	s := replicaWithDisk(t, "n=3", "C log=(1:a@0 2:b@0~~ 3:c@0) head=0")
	s.Slots[1], s.Slots[2] = s.Slots[2], s.Slots[1]
	if h, linked, present, _ := s.start(t).LogAt(2); linked || present {
		t.Errorf("op 2 is %+v, linked %v, present %v", h, linked, present)
	}
}

// A new learner of a running group waits for the primary's log, also if the group has only one voter.
func TestVirginLearnerWaits(t *testing.T) {
	if phase := replicaWithDisk(t, "n=1 learners=1", "B virgin view=1").start(t).Status().Phase; phase != vsr.Retired {
		t.Errorf("the learner is %s", phase)
	}
}
