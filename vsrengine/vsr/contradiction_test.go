package vsr_test

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// entries parses a log in the notation of the verb "given".
func (s *stoppedReplica) entries(t *testing.T, log string) []vsr.Entry {
	t.Helper()
	parsed, err := s.cluster.notation(strings.Fields(log), nil)
	if err != nil {
		t.Fatal(err)
	}
	var out []vsr.Entry
	for i := range parsed {
		out = append(out, parsed[i].Entry)
	}
	return out
}

// hasExecuted stores that the replica has executed this log.
func (s *stoppedReplica) hasExecuted(t *testing.T, log string) {
	t.Helper()
	for _, e := range s.entries(t, log) {
		s.Executed = vsr.Executed{View: e.View, Op: e.Op, Checksum: e.Checksum}
	}
}

// A replica knows from several sources that an entry is committed. Neither an older source nor a view
// with a lower commit makes it forget that (D25).
func TestCommittedEntryIsKept(t *testing.T) {
	type view struct {
		log    string
		commit vsr.Op
	}
	const a, ax, axz, ay = "1:a@0", "1:a@0 2:x@0", "1:a@0 2:x@0 3:z@0", "1:a@0 2:y@1"
	for _, c := range []struct {
		name, group, disk, executed string
		views                       []view // the replica gets their StartViews
		halts                       bool   // otherwise it only refuses the last view
	}{
		{"the record knows more than the executed entry", "n=3", "C view=1 commit=2 log=(" + ax + ")", a, []view{{a, 1}}, false},
		{"a view in between has a lower commit", "n=3", "C log=(" + ax + ")", ax, []view{{ax, 1}, {a, 1}}, false},
		{"the entry was executed before it was durable", "n=3", "C log=(" + a + ")", ax, []view{{ay, 2}}, true},
		{"an ancestor of the executed entry is replaced", "n=3", "C log=(" + axz + ")", axz, []view{{ay, 2}}, true},
		{"the only voter of a learner may be in a later view", "n=1 learners=2", "C log=(" + ax + ")", ax, []view{{a, 1}}, false},
	} {
		s := replicaWithDisk(t, c.group, c.disk)
		s.hasExecuted(t, c.executed)
		r := s.start(t)
		for i, v := range c.views {
			l := newBad().log(s.entries(t, v.log)...)
			l.LogView, l.Commit = vsr.View(3*(i+1)), v.commit
			r.Step(&vsr.Message{Kind: vsr.StartView, From: 1, To: 3, View: l.LogView, Log: l})
		}
		if st := r.Status(); st.Disputed != 2 || st.Contradicted != c.halts {
			t.Errorf("%s: %s in view %s, disputes op %d", c.name, st.Phase, st.View, st.Disputed)
		}
	}
}

// The only voter halts if its own log lacks an entry that it has executed: no later view can bring the entry back.
func TestOnlyVoterLacksCommittedEntry(t *testing.T) {
	s := replicaWithDisk(t, "n=1", "A log=(1:a@0)")
	s.hasExecuted(t, "1:a@0 2:x@0")
	if st := s.start(t).Status(); !st.Contradicted {
		t.Errorf("%s, disputes op %d", st.Phase, st.Disputed)
	}
}

// A memory-mode group that has started from a snapshot reports Begin 0, although its entries are from
// earlier views. That does not contradict a replica that has installed the snapshot.
func TestSnapshotBelowBeginInMemory(t *testing.T) {
	b := newBad()
	s := replicaWithDisk(t, "n=1 learners=1 memory", "B log=(1:a@0) snapshots=(1)")
	r, snapshot := s.start(t), &s.Snapshots[0]
	r.Step(&vsr.Message{Kind: vsr.SnapshotOffer, From: 1, To: 2, Snapshot: snapshot})
	r.Step(&vsr.Message{Kind: vsr.Chunk, From: 1, To: 2, Snapshot: snapshot, Data: []byte("a")})
	writes := r.Take().Persist
	r.Persisted(writes[len(writes)-1].Ticket)
	question := r.Take().Send[0]
	l := b.log(s.entries(t, "1:a@0")...)
	l.LogView, l.Begin, l.Commit = 1, 0, 1
	r.Step(&vsr.Message{Kind: vsr.RecoveryResponse, From: 1, To: 2, View: 1, Nonce: question.Nonce, Log: l, Members: &s.Record.Members})
	if st := r.Status(); st.Phase != vsr.Normal || st.Snapshot != 1 {
		t.Errorf("%s with snapshot %d: %s", st.Phase, st.Snapshot, st.Trouble)
	}
}

// The journal may still have a superseded entry at the snapshot's op. That entry does not count as committed.
func TestSupersededEntryIsNotExecuted(t *testing.T) {
	s := replicaWithDisk(t, "n=3", "C log=(1:a@1-) dead=(1:q@0) head=0 snapshots=(1)")
	r := s.start(t)
	l := newBad().log(s.entries(t, "1:a@1")...)
	l.LogView, l.Commit = 3, 1
	r.Step(&vsr.Message{Kind: vsr.StartView, From: 1, To: 3, View: 3, Log: l})
	if x := r.Executed(); r.Status().View != 3 || x.Checksum != s.Snapshots[0].Header.Checksum {
		t.Errorf("in view %s, the executed entry is %+v", r.Status().View, x)
	}
}
