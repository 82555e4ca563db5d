package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// restarted is replica 3 in memory mode, after a restart. Its group has the voters 1 to 3 and the learner 4.
type restarted struct {
	*vsr.Replica
	members vsr.Membership
	nonce   vsr.Nonce // of its last Recovery
	sent    []vsr.Message
}

func newRestarted(t *testing.T) *restarted {
	t.Helper()
	b := newBad()
	b.members = b.members.With(4, vsr.Learner, "")
	r := &restarted{Replica: b.replica(t, true), members: b.members}
	r.settle()
	return r
}

func (r *restarted) settle() {
	for out := r.Take(); !out.IsEmpty(); out = r.Take() {
		for _, m := range out.Send {
			if m.Kind == vsr.Recovery {
				r.nonce = m.Nonce
			}
		}
		r.sent = append(r.sent, out.Send...)
		if n := len(out.Persist); n > 0 {
			r.Persisted(out.Persist[n-1].Ticket)
		}
	}
}

func (r *restarted) step(m vsr.Message) {
	m.To, r.sent = 3, nil
	r.Step(&m)
	r.settle()
}

// answer delivers a RecoveryResponse from the first view of the epoch of r.members.
func (r *restarted) answer(from vsr.ID, l *vsr.Log) {
	members := r.members
	r.step(vsr.Message{Kind: vsr.RecoveryResponse, From: from, View: vsr.MakeView(members.Epoch, 0), Nonce: r.nonce, Members: &members, Log: l})
}

// D4: only voters count, and only the primary's log. No correct peer sends the other answers.
func TestRecoveryAnswers(t *testing.T) {
	empty := newBad().log()
	for _, c := range []struct {
		name       string
		primaryLog *vsr.Log
		other      vsr.ID
		otherLog   *vsr.Log
		want       vsr.Phase
	}{
		{"the primary and a backup", empty, 2, nil, vsr.Normal},
		{"the primary and a learner", empty, 4, nil, vsr.Recovering},
		{"the primary and a stranger", empty, 9, nil, vsr.Recovering},
		{"the primary without a log and a backup with one", nil, 2, empty, vsr.Recovering},
	} {
		r := newRestarted(t)
		r.answer(1, c.primaryLog)
		r.answer(c.other, c.otherLog)
		if got := r.Where().Phase; got != c.want {
			t.Errorf("after answers of %s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestRecoveryAnswerWithoutAsker(t *testing.T) {
	r := newRestarted(t)
	r.members = r.members.With(3, 0, "")
	r.answer(1, nil)
	if got := r.Where().Phase; got != vsr.Retired {
		t.Errorf("after an answer whose members lack it: %s", got)
	}
}

// The log's ring must not grow to hold millions of ops.
func TestRecoveryFarBehind(t *testing.T) {
	b, r := newBad(), newRestarted(t)
	for range vsr.DefaultConfig().ResendTicks {
		r.Tick()
	}
	r.settle()
	r.answer(2, nil)
	r.answer(1, b.log(b.entry(1<<20+1, 9, vsr.KindUser, "x")))
	if head := r.Where().Head; head != 0 || len(r.sent) != 1 || r.sent[0].Kind != vsr.GetSnapshot {
		t.Errorf("the head is %d, sent %+v", head, r.sent)
	}
}

// D25: a recovering replica keeps a snapshot that it has installed, even if the group has lost those ops since.
func TestRecoveryRefusesShorterLog(t *testing.T) {
	b, r := newBad(), newRestarted(t)
	s := b.snapshot(vsr.KindUser, 0)
	r.step(vsr.Message{Kind: vsr.SnapshotOffer, From: 1, Snapshot: s})
	r.step(vsr.Message{Kind: vsr.Chunk, From: 1, Snapshot: s, Data: make([]byte, s.Size)})
	r.answer(2, nil)
	r.answer(1, b.log())
	if st := r.Status(); st.Phase != vsr.Recovering || st.Applied != 3 || st.Disputed != 1 {
		t.Errorf("status %+v", st)
	}
}

// A joiner that has asked nothing drops every answer, also one without a nonce.
func TestUnaskedAnswerToJoiner(t *testing.T) {
	b := newBad()
	cfg := vsr.DefaultConfig()
	cfg.ID = 3
	r, err := vsr.New(cfg, vsr.State{Record: vsr.Joiner(3, "c")})
	if err != nil {
		t.Fatal(err)
	}
	b.settle(r)
	b.dropped(t, r, &vsr.Message{Kind: vsr.RecoveryResponse, From: 1, Members: &b.members}, vsr.NoteNonce)
}
