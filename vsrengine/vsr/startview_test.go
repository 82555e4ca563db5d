package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// A replica that is too far behind for a StartView asks for a snapshot once in a while, and not
// during the transfer: another offer could restart it.
func TestStartViewFarAheadAsksOnce(t *testing.T) {
	b := newBad()
	r := b.replica(t, false)
	wait := func() {
		for range vsr.DefaultConfig().ResendTicks {
			r.Tick()
		}
		b.settle(r)
	}
	expect := func(when string, requests int) {
		t.Helper()
		m := b.startView(b.log(b.entry(1<<20+1, 9, vsr.KindUser, "x")))
		m.To = 3
		r.Step(&m)
		if sent := r.Take().Send; len(sent) != requests {
			t.Errorf("%s: sent %+v", when, sent)
		}
	}
	wait()
	expect("at first", 1)
	expect("at once again", 0)
	wait()
	expect("later", 1)
	r.Step(&vsr.Message{Kind: vsr.SnapshotOffer, From: 2, To: 3, Snapshot: b.snapshot(vsr.KindUser, 0)})
	wait()
	expect("during the transfer", 0)
}
