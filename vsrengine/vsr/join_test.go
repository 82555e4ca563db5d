package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// A joining replica may find that the group's log is millions of ops ahead, and in a later epoch.
// Then it first gets a snapshot.
func TestJoinFarAhead(t *testing.T) {
	b := newBad()
	cfg := vsr.DefaultConfig()
	cfg.ID, cfg.Seed = 4, seedOfRoot
	r, err := vsr.New(cfg, vsr.State{Record: vsr.Joiner(4, "d")})
	if err != nil {
		t.Fatal(err)
	}
	b.settle(r)
	for range cfg.ResendTicks {
		r.Tick()
	}
	step := func(m vsr.Message) *vsr.Output {
		m.To = 4
		r.Step(&m)
		return r.Take()
	}
	members := b.members.With(4, vsr.Learner, "d")
	members.Epoch, members.Op, members.Sum = 3, 7, 9
	view := vsr.MakeView(3, 0)
	e := b.entry(5<<20, 9, vsr.KindUser, "k")
	begin := vsr.Message{Kind: vsr.StartView, From: 1, View: view, Log: b.log(e), Members: &members}
	begin.Log.LogView = view
	begin.Nonce = step(begin).Send[0].Nonce // of the GetView
	confirm := step(begin).Send[0]
	out := step(vsr.Message{Kind: vsr.RecoveryResponse, From: confirm.To, View: view, Nonce: confirm.Nonce, Members: &members})
	if len(out.Send) != 1 || out.Send[0].Kind != vsr.GetSnapshot || len(out.Persist) != 0 {
		t.Fatalf("after a StartView far ahead: sent %+v, wrote %+v", out.Send, out.Persist)
	}
	s := vsr.Snapshot{Header: e.Header, Next: e.Next(), Members: members, Size: 1, Sum: vsr.BodySum([]byte("s"))}
	if out = step(vsr.Message{Kind: vsr.SnapshotOffer, From: 1, View: view, Op: e.Op, Snapshot: &s}); len(out.Send) != 1 || out.Send[0].Kind != vsr.GetChunk {
		t.Fatalf("after the snapshot offer: sent %+v", out.Send)
	}
	out = step(vsr.Message{Kind: vsr.Chunk, From: 1, View: view, Op: e.Op, Snapshot: &s, Data: []byte("s")})
	r.Persisted(out.Persist[len(out.Persist)-1].Ticket)
	out = r.Take()
	if out.Install == nil || out.Persist[0].Record == nil || out.Persist[0].Record.View != view || out.Persist[0].Record.Members.Epoch != 3 {
		t.Fatalf("after the snapshot: installed %+v, wrote %+v", out.Install, out.Persist)
	}
	step(begin)
	b.settle(r)
	if st := r.Status(); st.Phase != vsr.Normal || st.Role != vsr.Learner || st.View != view || st.Applied != e.Op {
		t.Errorf("after a second StartView: status %+v", st)
	}
}
