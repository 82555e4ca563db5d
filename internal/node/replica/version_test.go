package replica

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

func TestBackupOfNewerVersionIsRefused(t *testing.T) {
	archive := archiveOf(t, 10)
	r := newRig(t, func(r *rig) { r.shared.version = "0.9" })
	_, _, err := r.g.StageRestore(t.Context(), bytes.NewReader(archive))
	if !errors.Is(err, engine.ErrUnsupported) || !strings.Contains(err.Error(), `to version "1"`) || !strings.Contains(err.Error(), "--any-version") {
		t.Fatal(err)
	}
	hash, _, err := r.g.StageAnyVersion(t.Context(), bytes.NewReader(archive))
	if err == nil {
		err = r.restore(t.Context(), hash)
	}
	if err != nil || r.sum() != 10 {
		t.Fatalf("with any version: %v, the sum is %d", err, r.sum())
	}
}

// The plugin's file is replaced by a newer version, and then by the first one again.
func TestPluginThatIsReplacedByAnEarlierOne(t *testing.T) {
	for _, at := range []int{level.FormerWriters - 1, level.FormerWriters} {
		synctest.Test(t, func(t *testing.T) {
			r := newLone(t, func(r *rig) { r.cfg.CreatedLevel, r.shared.version = at, "2027.1" })
			snapshot := func() {
				t.Helper()
				if _, err := r.g.Snapshot(r.ctx()); err != nil {
					t.Fatal(err)
				}
			}
			snapshot()
			r.shared.version = "2027.2"
			r.reopen("b")
			trio{r}.execute(t, 1)
			snapshot()
			r.shared.version = "2027.1"
			m := r.reopen("a")
			if isRefused := m.State == "down" && strings.Contains(m.Err, `Put version "2027.2" back`); isRefused != (at == level.FormerWriters) {
				t.Fatalf("at level %d: %+v", at, m)
			}
			r.shared.version = "2027.2"
			if m := r.reopen("b"); m.State != "running" {
				t.Errorf("at level %d, with the newer one again: %+v", at, m)
			}
		})
	}
}
