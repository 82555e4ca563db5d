package replica

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// In memory mode a replica restarts empty. An operator who saves it by mistake would then destroy
// the group, and with it the only copy.
func TestNoBackupOfAReplicaThatHasNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		save := func(leader engine.NodeID) error {
			synctest.Wait()
			r.g.leaders.observe(&engine.Status{Leader: leader}, 0, time.Now())
			_, err := r.g.BackupHere(t.Context(), io.Discard)
			return err
		}
		if err := save(""); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("without a leader and a state: %v", err)
		}
		if err := save("self"); err != nil {
			t.Errorf("a new group: %v", err)
		}
		r.mustAdd(1, service.Session{})
		if err := save(""); err != nil {
			t.Errorf("a survivor: %v", err)
		}
	})
}
