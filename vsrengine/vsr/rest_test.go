package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// offerRest returns an idle group whose primary, replica 1, has just offered a rest.
func offerRest(t *testing.T) *instantCluster {
	t.Helper()
	l := newInstantCluster(t, false, func(c *vsr.Config) { c.RestTicks = 1000 })
	l.settle()
	l.heartbeat()
	return l
}

// heartbeat makes replica 1 send a heartbeat to the inboxes of the others.
func (l *instantCluster) heartbeat() {
	for range vsr.DefaultConfig().HeartbeatTicks {
		l.replicas[0].Tick()
	}
	l.perform(0)
}

func TestSlowBackupStillAgreesToRest(t *testing.T) {
	l := offerRest(t)
	for range 20 {
		l.deliver(2)
		l.deliver(1)
		l.heartbeat()
	}
	l.settle()
	if primary := l.replicas[0]; !primary.RestsWith(2) || !primary.RestsWith(3) {
		t.Error("the primary does not rest with both backups")
	}
}

func TestBackupStopsAfterItHasAgreedToRest(t *testing.T) {
	l := offerRest(t)
	primary := l.replicas[0]
	l.deliver(2)
	l.deliver(1)
	primary.StopRestingWith(2)
	l.settle()
	if primary.RestsWith(2) {
		t.Error("the primary rests with a backup that has stopped")
	}
	l.heartbeat()
	l.settle()
	if !primary.RestsWith(2) {
		t.Error("the primary does not rest with a backup that has agreed again")
	}
}

func TestAbsentBackupJoinsRest(t *testing.T) {
	l := offerRest(t)
	l.settle()
	primary := l.replicas[0]
	primary.StopRestingWith(2)
	primary.Rested(uint64(primary.Rest()), func(vsr.ID) uint64 { return 0 })
	l.perform(0)
	if len(l.inbox[1]) != 1 || len(l.inbox[2]) != 0 {
		t.Fatalf("the absent backup gets %+v, and the other one gets %+v", l.inbox[1], l.inbox[2])
	}
	l.settle()
	if !primary.RestsWith(2) || !primary.RestsWith(3) {
		t.Error("the primary does not rest with both backups")
	}
}
