package vsr_test

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// propose makes replica 1 send a batch to the inboxes of the others.
func (l *instantCluster) propose(t *testing.T) {
	t.Helper()
	if _, err := l.replicas[0].Propose(vsr.Batch{Kind: vsr.KindNoop}); err != nil {
		t.Fatal(err)
	}
	l.perform(0)
}

func TestCanWait(t *testing.T) {
	l := newInstantCluster(t, true)
	l.settle()
	check := func(when string, kind vsr.Kind, want ...vsr.ID) {
		t.Helper()
		var got []vsr.ID
		for to := vsr.ID(2); to <= 4; to++ {
			if l.replicas[0].CanWait(&vsr.Message{Kind: kind, To: to}) {
				got = append(got, to)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: a %s can wait for the replicas %v, want %v", when, kind, got, want)
		}
	}
	check("before the first commit", vsr.Prepare)
	for _, c := range []struct{ first, second vsr.ID }{{2, 3}, {3, 2}} {
		l.propose(t)
		l.deliver(c.first)
		l.deliver(c.second)
		l.deliver(1)
		check("after both have answered", vsr.Prepare, c.second)
		check("after both have answered", vsr.Commit)
	}
	if err := l.replicas[0].Transfer(2); err != nil {
		t.Fatal(err)
	}
	l.perform(0)
	l.settle()
	check("in the next view", vsr.Prepare)
}

func TestOneAcknowledgementForSeveralBatches(t *testing.T) {
	l := newInstantCluster(t, true)
	l.settle()
	for range 3 {
		l.propose(t)
	}
	l.deliver(2)
	if got := l.inbox[0]; len(got) != 1 || got[0].Kind != vsr.PrepareOK || got[0].Op != l.replicas[0].Where().Head {
		t.Errorf("the answers are %+v, want one PrepareOK for the last batch", got)
	}
}
