package replica

import (
	"bytes"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// A machine may keep the index and the time, as kv does for the positions of watches. So a replica that
// executes a restore must get the same ones as a replica that starts from the next snapshot.
func TestRestoredMachineLearnsOfTheJump(t *testing.T) {
	old := newClockedRig(t, 1)
	old.micros.Store(1)
	old.expectNext("at first", 1)
	var archive bytes.Buffer
	if _, err := old.g.Backup(t.Context(), &archive); err != nil {
		t.Fatal(err)
	}
	for created, want := range map[int]uint64{level.NumbersJump - 1: 1, level.NumbersJump: someMicros} {
		c := newClockedRig(t, created)
		c.restore(archive.Bytes())
		got := c.shared.restored
		if got.Index != want || created == level.NumbersJump && got.Time != c.g.Status().Time.UnixNano() {
			t.Errorf("level %d: the machine was restored at command %d and time %d; %+v", created, got.Index, got.Time, c.g.Status())
		}
	}
}

// Below level.NumbersJump, a follower never learns that no jump is due.
func TestFollowerOfRecoveredGroupNamesTheLeader(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Identity.Incarnation, r.engine.NotLeader = 1<<16, true })
	_, err := r.add(1, service.Session{})
	if e := engine.AsError(err); e.Code != engine.CodeNotLeader || e.Leader != "other" {
		t.Errorf("%v, leader %q", err, e.Leader)
	}
}
