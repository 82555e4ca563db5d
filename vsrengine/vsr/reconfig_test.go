package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// D24: only the operator makes a replica vote in the first view change of a recovered group. A
// replica that merely hears of that epoch asks for its StartView.
func TestEpochAheadOfLastResort(t *testing.T) {
	b := newBad()
	r := b.replica(t, false)
	members := b.members
	members.Epoch = 1 << 16
	r.Step(&vsr.Message{Kind: vsr.EpochAhead, From: 1, To: 3, View: vsr.MakeView(members.Epoch, 0), Members: &members})
	out := r.Take()
	if w := r.Where(); w.View != 0 || len(out.Send) == 0 || out.Send[0].Kind != vsr.GetView {
		t.Errorf("in view %s, sent %+v", w.View, out.Send)
	}
}

// A replica that returns to its group may crash after it has received a snapshot, and before its
// record names the snapshot's epoch. It then knows that the old epoch has ended, but has no entry
// with the Reconfigure.
func TestStartWithSnapshotOfNextEpoch(t *testing.T) {
	b := newBad()
	s := b.snapshot(vsr.KindConfig, 3)
	s.Members.Epoch = 1
	r := b.replica(t, false, *s)
	if w := r.Where(); w.View != 0 || w.Applied != 3 {
		t.Errorf("started as %+v", w)
	}
}
