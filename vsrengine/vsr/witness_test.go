package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// A replica remembers only what a peer has made durable, and the latest of it, in whatever order the messages arrive (D18).
func TestWitnessed(t *testing.T) {
	ack := func(view vsr.View, firm uint64) vsr.Message {
		return vsr.Message{Kind: vsr.PrepareOK, From: 2, View: view, Seq: firm}
	}
	type messages = []vsr.Message
	for _, c := range []struct {
		name string
		got  messages
		want vsr.Witness
	}{
		{"a Notice", messages{{Kind: vsr.Notice, From: 2, View: 1}}, vsr.Witness{View: 1}},
		{"a suspicion", messages{{Kind: vsr.StartViewChange, From: 2, View: 1}}, vsr.Witness{}},
		{"the announcement of an epoch", messages{{Kind: vsr.Notice, From: 2, View: vsr.MakeView(1, 0)}}, vsr.Witness{}},
		{"the Notice of a demoted primary", messages{{Kind: vsr.Notice, From: 4, View: 1}}, vsr.Witness{}},
		{"the answer to a heartbeat", messages{{Kind: vsr.CommitOK, From: 2, Seq: 9}}, vsr.Witness{}},
		{"acknowledgements in order", messages{ack(0, 1), ack(0, 2)}, vsr.Witness{Acked: 2}},
		{"acknowledgements out of order", messages{ack(0, 2), ack(0, 1)}, vsr.Witness{Acked: 2}},
		{"a shorter log in a later view", messages{ack(0, 5), ack(3, 2)}, vsr.Witness{View: 3, AckView: 3, Acked: 2}},
		{"a longer log in an earlier view", messages{ack(3, 2), ack(0, 5)}, vsr.Witness{View: 3, AckView: 3, Acked: 2}},
	} {
		r := replicaWithDisk(t, "n=3 learners=1", "A virgin").start(t)
		for _, m := range c.got {
			m.To = 1
			r.Step(&m)
		}
		if got := r.Witnessed(c.got[0].From); got != c.want {
			t.Errorf("%s: %+v, expected %+v", c.name, got, c.want)
		}
	}
}

// A replica halts if its disk lacks what a peer remembers, unless something else explains that (D18).
func TestConfirm(t *testing.T) {
	const twoOps = "C view=1 log_view=1 log=(1:a@0 2:b@1)"
	acked := func(view vsr.View, op vsr.Op) vsr.Witness { return vsr.Witness{View: view, AckView: view, Acked: op} }
	for _, c := range []struct {
		name, group, disk string
		seen              vsr.Witness
		want              vsr.Phase
	}{
		{"nothing is missing", "n=3", twoOps, acked(1, 2), vsr.Normal},
		{"a view is missing", "n=3", twoOps, vsr.Witness{View: 2}, vsr.Halted},
		{"an op is missing", "n=3", twoOps, acked(1, 3), vsr.Halted},
		{"all ops are missing", "n=3", "C", acked(0, 1), vsr.Halted},
		{"a later view has removed the op", "n=3", twoOps, acked(0, 3), vsr.Normal},
		{"the journal is damaged", "n=3", twoOps + " unplaced", acked(1, 3), vsr.RecoveringHead},
		{"memory mode stores neither every view nor the log", "n=3 memory", "C", vsr.Witness{View: 1, Acked: 1}, vsr.Recovering},
		{"a learner waits for its group", "n=2 learners=1", "C view=1", vsr.Witness{View: 2}, vsr.Retired},
	} {
		r := replicaWithDisk(t, c.group, c.disk).start(t)
		r.Confirm(c.seen)
		if got := r.Status().Phase; got != c.want {
			t.Errorf("%s: %s, expected %s", c.name, got, c.want)
		}
	}
}

// The last resort may end a survivor's log below an op that the survivor has acknowledged (D24).
func TestConfirmAfterLastResort(t *testing.T) {
	s := replicaWithDisk(t, "n=5 pipeline=1", "B log=(1:a@0 2:b@0- 3:c@0)")
	s.Record = s.recovered(t, 2)
	r := s.start(t)
	r.Confirm(vsr.Witness{Acked: 3})
	if st := r.Status(); st.Head != 1 || st.Phase != vsr.ViewChange {
		t.Errorf("%s with head %d", st.Phase, st.Head)
	}
}
