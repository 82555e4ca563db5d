package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The owner may put off only those ticks in which the replica has nothing to do.
func TestQuietTicks(t *testing.T) {
	const heartbeat = 8
	for _, c := range []struct {
		name  string
		event func(l *instantCluster)
		want  int
	}{
		{"is idle", func(*instantCluster) {}, heartbeat - 1},
		{"is held", func(l *instantCluster) { l.replicas[0].Hold(true) }, 0},
		{"has a read, for which it may have to ask more voters", func(l *instantCluster) {
			if err := l.replicas[0].ReadIndex(1); err != nil {
				t.Fatal(err)
			}
		}, 0},
		{"may have to repeat a Prepare", func(l *instantCluster) {
			l.propose(t)
			l.inbox[2] = nil
			l.settle()
		}, 0},
	} {
		l := newInstantCluster(t, false, func(c *vsr.Config) { c.HeartbeatTicks = heartbeat })
		l.settle()
		c.event(l)
		if got := l.replicas[0].QuietTicks(); got != c.want {
			t.Errorf("a primary that %s: %d, want %d", c.name, got, c.want)
		}
	}
}

// A tick would end the rest.
func TestRestingReplicaHasNoQuietTicks(t *testing.T) {
	l := offerRest(t)
	l.settle()
	for i, r := range l.replicas {
		if r.Rest() == 0 || r.QuietTicks() != 0 {
			t.Errorf("replica %d rests for %d ticks, and has %d quiet ones", i+1, r.Rest(), r.QuietTicks())
		}
	}
}
