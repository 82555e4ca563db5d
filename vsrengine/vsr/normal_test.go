package vsr_test

import (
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
